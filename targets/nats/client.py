"""A client of JetStream without a library: `client.py HOST add VALUE` and `client.py HOST read`.

COPIES in the environment: on how many servers the stream is.
"""

import base64
import json
import os
import socket
import sys
from typing import Any

COPIES = int(os.environ.get("COPIES", "1"))
STREAM = {"name": "S", "subjects": ["s"], "storage": "file", "num_replicas": COPIES}
NO_MESSAGE = 10037  # what the error is called that says that the stream has no such message
host, what, *rest = sys.argv[1:]
connection = socket.create_connection((host, 4222))
lines = connection.makefile("rb")
lines.readline()  # the server introduces itself
inbox = "answers.{}.{}".format(*connection.getsockname())
connection.sendall(f'CONNECT {{"verbose":false}}\r\nSUB {inbox} 1\r\n'.encode())


def ask(subject: str, body: str) -> dict[str, Any]:
    """Send a request and return the reply. On an error, exit the program, leaving the outcome unknown."""
    connection.sendall(f"PUB {subject} {inbox} {len(body)}\r\n{body}\r\n".encode())
    while True:
        words = lines.readline().split()
        if not words:
            sys.exit("the connection is closed")
        if words[0] == b"MSG":
            answer: dict[str, Any] = json.loads(lines.read(int(words[-1]) + 2))
            error = answer.get("error", {})
            if error and error["err_code"] != NO_MESSAGE:
                sys.exit(error["description"])
            return answer
        if words[0] == b"PING":
            connection.sendall(b"PONG\r\n")


ask("$JS.API.STREAM.CREATE.S", json.dumps(STREAM))  # it may be there
if what == "add":
    answer = ask("s", rest[0])
    print(json.dumps(answer["seq"]))
    sys.exit()
found: list[str] = []
while True:
    answer = ask("$JS.API.STREAM.MSG.GET.S", json.dumps({"seq": len(found) + 1}))
    if "error" in answer:
        break
    found.append(base64.b64decode(answer["message"]["data"]).decode())
print(json.dumps(found))
