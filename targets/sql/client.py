"""One session of a database server: `client.py postgres|mysql HOST LEVEL NEVER`.

A line on its standard input is a transaction, {"sql": [STATEMENT, ...]}, and its answer what the statements
gave.  In a statement `:column` stands for what an earlier one has read.  With {"steps": [[F, KEY, VALUE],
...]}, one for each statement, the answer is these steps, each `r` with the value that it has read.  With
{"thinks": N} the session does something else for a second behind N statements.  After each transaction that
was committed the session asks NEVER, and prints what it gives, or why the server refuses it.
"""

import json
import re
import socket
import struct
import sys
import time
from typing import Any

COLUMN = re.compile(r"(?<!:):([a-z_]\w*)")
# How an SQLSTATE begins where the statement is wrong whatever the data: syntax and names, what is not
# supported, an unknown database or schema, a wrong number of values.
MISTAKES = "42", "0A", "3D", "3F", "21S"
# And where the statement is not to blame: conflicts and locks, resources, a shutdown, the disk.
PASSING = "40", "55P03", "53", "57", "58", "XX"
Row = dict[str, str | None]


class Refused(Exception):
    """The server refused a statement: its SQLSTATE and its message."""


class Session:
    """A connection in which statements are asked, one after the other.  It waits until there is a server.

    begin: the beginning of a transaction, which is sent with its first statement.
    """

    port = 0
    begin = ""

    def __init__(self, host: str, level: str) -> None:
        while True:
            try:
                self._socket = socket.create_connection((host, self.port))
                self._answers = self._socket.makefile("rb")
                self.login(level)
                return
            except (OSError, Refused):  # it is not ready yet
                time.sleep(0.5)

    def login(self, level: str) -> None:
        """Say who it is, and in which level of isolation transactions are."""
        raise NotImplementedError

    def ask(self, sql: str) -> list[Row]:
        """The rows of the last statement.  Raises Refused."""
        raise NotImplementedError

    def read(self, size: int) -> bytes:
        """So many bytes of the answer."""
        data = self._answers.read(size)
        if len(data) < size:
            raise ConnectionError("the server has closed the connection")
        return data


class Postgres(Session):
    """Version 3, with simple queries."""

    port = 5432

    def login(self, level: str) -> None:
        self._send(b"", struct.pack("!i", 3 << 16) + b"user\0postgres\0\0")
        self._rows()
        self.begin = f"begin isolation level {level}; "

    def ask(self, sql: str) -> list[Row]:
        self._send(b"Q", sql.encode() + b"\0")
        return self._rows()

    def _send(self, kind: bytes, body: bytes) -> None:
        self._socket.sendall(kind + struct.pack("!i", 4 + len(body)) + body)

    def _rows(self) -> list[Row]:
        names: list[str] = []
        rows: list[Row] = []
        refusal = ""
        while True:
            kind, size = struct.unpack("!ci", self.read(5))
            body = self.read(size - 4)
            if kind == b"T":
                names, rows = columns(body), []
            elif kind == b"D":
                rows.append(dict(zip(names, values(body), strict=True)))
            elif kind == b"E":
                fields = {one[:1]: one[1:].decode() for one in body.split(b"\0") if one}
                refusal = f"{fields[b'C']} {fields[b'M']}"
            elif kind == b"Z":
                if refusal:
                    raise Refused(refusal)
                return rows


def columns(body: bytes) -> list[str]:
    """The names in a description of rows."""
    found, at = [], 2
    for _ in range(int.from_bytes(body[:2], "big")):
        end = body.index(b"\0", at)
        found.append(body[at:end].decode())
        at = end + 19
    return found


def values(body: bytes) -> list[str | None]:
    """What is in a row."""
    found: list[str | None] = []
    at = 2
    for _ in range(int.from_bytes(body[:2], "big")):
        size = int.from_bytes(body[at : at + 4], "big", signed=True)
        at += 4
        found.append(None if size < 0 else body[at : at + size].decode())
        at += max(size, 0)
    return found


class MySql(Session):
    """The protocol of MySQL and MariaDB, with textual results."""

    port = 3306
    _CAN = 0xBA208  # a first database, protocol 4.1, transactions, several statements and results, plug-ins

    def login(self, level: str) -> None:
        self._packet()  # the server introduces itself
        who = struct.pack("<IIB23x", self._CAN, 1 << 24, 45) + b"root\0\0demi\0"
        self._send(who + b"caching_sha2_password\0", 1)
        while (said := self._packet())[0]:
            if said[0] == REFUSED:
                raise Refused(said[9:].decode())
            self._send(b"", self._number)  # no password in any way of asking for it
        self.ask(f"set session transaction isolation level {level}")
        self.begin = "begin; "

    def ask(self, sql: str) -> list[Row]:
        self._send(b"\3" + sql.encode(), 0)
        rows, more = self._rows()
        while more:
            rows, more = self._rows()
        return rows

    def _send(self, body: bytes, number: int) -> None:
        self._socket.sendall(struct.pack("<I", len(body) | number << 24) + body)

    def _packet(self) -> bytes:
        (head,) = struct.unpack("<I", self.read(4))
        self._number = (head >> 24) + 1
        return self.read(head & 0xFFFFFF)

    def _rows(self) -> tuple[list[Row], int]:
        """(the rows of one statement, whether there are results of another one)."""
        first = self._packet()
        if first[0] == REFUSED:
            raise Refused(f"{first[4:9].decode()} {first[9:].decode()}")
        if not first[0]:  # done, without rows: how many, the last id, the state
            (state,) = struct.unpack_from("<H", first, size_at(first, size_at(first, 1)[1])[1])
            return [], state & MORE
        names, rows = [], list[Row]()
        while (packet := self._packet())[0] != END:
            names.append(texts(packet)[4] or "")
        while (packet := self._packet())[0] != END or len(packet) > 8:
            rows.append(dict(zip(names, texts(packet), strict=True)))
        return rows, packet[3] & MORE


REFUSED, END, NULL, MORE = 0xFF, 0xFE, 0xFB, 8


def size_at(packet: bytes, at: int) -> tuple[int, int]:
    """(a number of one to nine bytes, where it ends)."""
    wide = {0xFC: 2, 0xFD: 3, 0xFE: 8}.get(packet[at], 0)
    end = at + 1 + wide
    return int.from_bytes(packet[at + 1 : end], "little") if wide else packet[at], end


def texts(packet: bytes) -> list[str | None]:
    """The values of a row; of a column, the names of its database, its table and itself, behind a word."""
    found: list[str | None] = []
    at = 0
    while at < len(packet):
        if packet[at] == NULL:
            found.append(None)
            at += 1
            continue
        size, at = size_at(packet, at)
        found.append(packet[at : at + size].decode("utf-8", "replace"))
        at += size
    return found


def unread(sql: str) -> Row:
    """What a statement without rows may have been to read: its words, and any column where it has a star."""
    return dict.fromkeys(re.findall(r"(?<![:\w])\w+|\*", sql.lower()))


def filled(sql: str, known: Row) -> str:
    """A statement with what earlier ones have read.  Any other `:word` stays: the server judges it."""
    return COLUMN.sub(
        lambda name: (known.get(name[1]) or "null") if {name[1], "*"} & {*known} else name[0], sql
    )


def transaction(session: Session, statements: list[str], thinks: int) -> dict[str, Any]:
    """What a transaction gave, or why it was refused.  thinks: behind so many statements, for a second."""
    begin, known = session.begin, Row()
    given: list[list[list[str | None]]] = []
    try:
        for sql in statements:
            if thinks and len(given) == thinks:
                time.sleep(1)
            rows = session.ask(begin + filled(sql, known))
            begin = ""
            known = {**known, **rows[0]} if rows else {**unread(sql), **known}
            given.append([[*row.values()] for row in rows])
        session.ask("commit")
    except Refused as why:
        session.ask("rollback")
        return {"fail": str(why), "cause": "input" if str(why).startswith(MISTAKES) else "state"}
    return {"ok": given}


def ask_never(session: Session, never: str) -> None:
    """Print the rows of the query.  After a refusal that passes, the next transaction asks again."""
    try:
        for row in session.ask(never):
            print("never:", *row.values(), flush=True)
    except Refused as why:
        if not str(why).startswith(PASSING):
            print("refused:", *str(why).split(), flush=True)


def told(steps: list[list[Any]], given: list[list[list[Any]]]) -> list[list[Any]]:
    """The steps with what they read: the only value of the only row, as JSON, or nothing."""
    return [
        [f, key, json.loads(rows[0][0]) if rows else None] if f == "r" else [f, key, value]
        for (f, key, value), rows in zip(steps, given, strict=True)
    ]


def main() -> None:
    """Serve until nothing more is asked."""
    speaks, host, level, never = sys.argv[1:]
    kind = {"postgres": Postgres, "mysql": MySql}[speaks]
    session = kind(host, level)
    for line in sys.stdin:
        try:
            asked = json.loads(line)
            answer = transaction(session, asked["sql"], asked.get("thinks", 0))
            if "steps" in asked and "ok" in answer:
                answer = {"ok": told(asked["steps"], answer["ok"])}
            if never and "ok" in answer:
                ask_never(session, never)
        except OSError as error:  # a crash of the server: whether it was committed is not known
            answer, session = {"info": str(error)}, kind(host, level)
        print(json.dumps(answer), flush=True)


if __name__ == "__main__":
    main()
