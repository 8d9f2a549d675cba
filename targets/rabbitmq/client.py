"""A client of AMQP 0-9-1 without a library: `client.py HOST add VALUE` and `client.py HOST read`.

PERSISTENT=True in the environment: messages are to survive a restart.
"""

import json
import os
import socket
import struct
import sys
import time

METHOD, CONTENT, BODY, END = 1, 2, 3, b"\xce"
CONNECTION, CHANNEL, QUEUE, BASIC, CONFIRM = 10, 20, 50, 60, 85
EMPTY, ACK = 72, 80
host, what, *rest = sys.argv[1:]
while True:
    try:
        connection = socket.create_connection((host, 5672))
        break
    except OSError:  # it is not ready yet
        time.sleep(1)
answers = connection.makefile("rb")


def text(value: str) -> bytes:
    """Encode an AMQP short string, which has a one-byte length prefix."""
    return bytes([len(value)]) + value.encode()


def frame(kind: int, channel: int, body: bytes) -> bytes:
    """Encode an AMQP frame."""
    return struct.pack(">BHI", kind, channel, len(body)) + body + END


def receive() -> tuple[int, bytes]:
    """Read the next frame, and return its type and body. Exits if the connection is closed."""
    head = answers.read(7)
    if len(head) < 7:
        sys.exit("the connection is closed")
    kind, _, size = struct.unpack(">BHI", head)
    return kind, answers.read(size + 1)[:-1]


def ask(family: int, method: int, arguments: bytes, more: bytes = b"") -> tuple[int, bytes]:
    """Send an AMQP method followed by the frames `more`, and return the reply's method id and arguments."""
    channel = int(family != CONNECTION)
    asked = struct.pack(">HH", family, method) + arguments
    connection.sendall(frame(METHOD, channel, asked) + more)
    while True:
        kind, answer = receive()
        if kind == METHOD:
            of, number = struct.unpack_from(">HH", answer)
            if (of, number) in ((CONNECTION, 50), (CHANNEL, 40)):  # it is closed, and this is why
                sys.exit(answer[7 : 7 + answer[6]].decode())
            return number, answer[4:]


connection.sendall(b"AMQP\0\0\x09\x01")
receive()
who = (
    struct.pack(">I", 0) + text("PLAIN") + struct.pack(">I", 12) + b"\0guest\0guest" + text("en_US")
)
_, limits = ask(CONNECTION, 11, who)
tuned = struct.pack(">HH", CONNECTION, 31) + limits[:6] + b"\0\0"  # no heartbeats
connection.sendall(frame(METHOD, 0, tuned))
ask(CONNECTION, 40, text("/") + b"\0\0")
ask(CHANNEL, 10, b"\0")
ask(QUEUE, 10, b"\0\0" + text("q") + struct.pack(">BI", 2, 0))  # durable
if what == "add":
    ask(CONFIRM, 10, b"\0")
    mode = 2 if os.environ.get("PERSISTENT") == "True" else 1
    content = struct.pack(">HHQHB", BASIC, 0, len(rest[0]), 1 << 12, mode)
    message = frame(CONTENT, 1, content) + frame(BODY, 1, rest[0].encode())
    answered = ask(BASIC, 40, b"\0\0" + text("") + text("q") + b"\0", message)[0]
    if answered != ACK:
        sys.exit("refused")
    print("true")
    sys.exit()
found: list[str] = []
while ask(BASIC, 70, b"\0\0" + text("q") + b"\0")[0] != EMPTY:
    receive()
    found.append(receive()[1].decode())
print(json.dumps(found))
