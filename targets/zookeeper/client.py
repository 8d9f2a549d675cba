"""A client of ZooKeeper without a library.

`client.py HOST add NAME` makes a node, and `client.py HOST read` lists all.
"""

import json
import socket
import struct
import sys

CREATE, LIST = 1, 8  # kinds of requests
EXISTS = -110
host, what, *rest = sys.argv[1:]
connection = socket.create_connection((host, 2181))
answers = connection.makefile("rb")


def text(value: str) -> bytes:
    """Encode a string with ZooKeeper's four-byte length prefix."""
    return struct.pack(">i", len(value)) + value.encode()


def ask(body: bytes) -> bytes:
    """Send a length-prefixed message and return the reply. Exits if the connection is closed."""
    connection.sendall(struct.pack(">i", len(body)) + body)
    size = answers.read(4)
    if len(size) < 4:
        sys.exit("the connection is closed")
    return answers.read(*struct.unpack(">i", size))


def request(kind: int, body: bytes) -> bytes:
    """Send a request, and return the reply without its header. Exits on an error."""
    answer = ask(struct.pack(">ii", 1, kind) + body)
    (error,) = struct.unpack_from(">i", answer, 12)
    if error not in (0, EXISTS):
        sys.exit(f"error {error}")
    return answer[16:]


ask(struct.pack(">iqiq", 0, 0, 10_000, 0) + text("\0" * 16) + b"\0")  # a new session
if what == "add":
    everyone = struct.pack(">ii", 1, 31) + text("world") + text("anyone")
    request(CREATE, text(f"/{rest[0]}") + text("") + everyone + struct.pack(">i", 0))
    print("true")
    sys.exit()
found = request(LIST, text("/") + b"\0")
names, at = [], 4
for _ in range(*struct.unpack_from(">i", found)):
    (size,) = struct.unpack_from(">i", found, at)
    names.append(found[at + 4 : at + 4 + size].decode())
    at += 4 + size
print(json.dumps(sorted({*names} - {"zookeeper"})))
