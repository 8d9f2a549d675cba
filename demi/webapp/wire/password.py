"""Ask a client of a scratch server for its password, before any of its bytes reach that server.

The server's account can run programs, and every user of the machine can reach a loopback port.
"""

from __future__ import annotations

import socket
from hashlib import sha1
from hmac import compare_digest

from demi.databases.links import ProxyLink
from demi.databases.model import MYSQL, POSTGRES
from demi.databases.wire import POSTGRES_CANCEL, POSTGRES_GSS, POSTGRES_TLS

LOGIN_SECONDS = 5.0
"""All other connections wait while a client logs in."""
_MOST_BYTES = 10_000
"""No part of a login is longer."""
_MOST_WORDS = 7
"""Those of `HELLO 3 AUTH user password SETNAME name`."""
_ASK_POSTGRES = b"R" + (8).to_bytes(4) + (3).to_bytes(4)
_USER_IN_MYSQL_LOGIN = 36


def log_in(link: ProxyLink, password: str) -> bool:
    """Return whether the client of a new link gives this password. Raises OSError and ValueError."""
    usual = link.client.gettimeout()
    link.client.settimeout(LOGIN_SECONDS)
    ask = {POSTGRES: _ask_postgres, MYSQL: _ask_mysql}.get(link.database.address.engine, _ask_redis)
    is_right, login = ask(link, password.encode())
    link.client.settimeout(usual)
    if is_right:
        link.from_client(login)
    return is_right


def _receive(end: socket.socket, size: int) -> bytes:
    if not 0 <= size <= _MOST_BYTES:
        raise ValueError("this is no login")
    data = b""
    while len(data) < size:
        if not (part := end.recv(size - len(data))):
            raise ConnectionError("the login is incomplete")
        data += part
    return data


def _receive_postgres(client: socket.socket) -> bytes:
    """Return a message from its length on."""
    size = _receive(client, 4)
    return size + _receive(client, int.from_bytes(size) - 4)


def _ask_postgres(link: ProxyLink, password: bytes) -> tuple[bool, bytes]:
    client = link.client
    startup = _receive_postgres(client)
    for refused in (POSTGRES_GSS, POSTGRES_TLS):
        if int.from_bytes(startup[4:8]) == refused:
            client.sendall(b"N")
            startup = _receive_postgres(client)
    if int.from_bytes(startup[4:8]) == POSTGRES_CANCEL:
        return True, startup  # It has the key of a session, and the link ends with it.
    client.sendall(_ASK_POSTGRES)
    kind = _receive(client, 1)
    answer = _receive_postgres(client)[4:]
    return compare_digest(kind + answer, b"p" + password + b"\0"), startup


def _receive_mysql(end: socket.socket) -> bytes:
    header = _receive(end, 4)
    return header + _receive(end, int.from_bytes(header[:3], "little"))


def _ask_mysql(link: ProxyLink, password: bytes) -> tuple[bool, bytes]:
    """Check the answer of `mysql_native_password` to the salt in the server's greeting."""
    greeting = _receive_mysql(link.server)
    link.from_server(greeting)
    fields = greeting[greeting.index(b"\0", 5) + 1 :]
    salt = fields[4:12] + fields[31:43]
    hashed = sha1(password).digest()
    mask = sha1(salt + sha1(hashed).digest()).digest()
    scrambled = bytes(left ^ right for left, right in zip(hashed, mask, strict=True))
    login = _receive_mysql(link.client)
    answer = login[_USER_IN_MYSQL_LOGIN:].partition(b"\0")[2]
    return compare_digest(answer[1 : 1 + len(scrambled)], scrambled), login


def _receive_line(client: socket.socket) -> bytes:
    line = b""
    while not line.endswith(b"\n") and len(line) < _MOST_BYTES:
        line += _receive(client, 1)
    return line


def _ask_redis(link: ProxyLink, password: bytes) -> tuple[bool, bytes]:
    """The first command must be `AUTH`, or `HELLO` with it."""
    command = _receive_line(link.client)
    words = []
    for _ in range(min(int(command[1:]), _MOST_WORDS)):
        size = _receive_line(link.client)
        word = _receive(link.client, int(size[1:]) + 2)
        command += size + word
        words.append(word[:-2])
    names = [word.upper() for word in words]
    if names[:1] == [b"HELLO"] and names[2:3] == [b"AUTH"]:
        return compare_digest(b"".join(words[4:5]), password), command
    is_right = names[:1] == [b"AUTH"] and compare_digest(words[-1], password)
    if is_right:
        link.client.sendall(b"+OK\r\n")  # The server has no password, and would say so.
    return is_right, b""
