"""A client of JetStream without a library.

Its functions are the operations of the cluster's workload. As a program, it is `client.py HOST add VALUE`
and `client.py HOST read`, and COPIES in the environment says on how many servers its stream is.
"""

import base64
import json
import os
import socket
import sys
from typing import Any

NO_MESSAGE = 10037  # The error that says that a stream has no such message.


class Connection:
    """A connection to one NATS server."""

    def __init__(self, host: str) -> None:
        self._socket = socket.create_connection((host, 4222))
        self._lines = self._socket.makefile("rb")
        self._lines.readline()  # The server introduces itself.
        self._inbox = "answers.{}.{}".format(*self._socket.getsockname())
        self._socket.sendall(f'CONNECT {{"verbose":false}}\r\nSUB {self._inbox} 1\r\n'.encode())

    def ask(self, subject: str, body: str) -> dict[str, Any]:
        """Send a request and return the reply. An error leaves the outcome unknown."""
        self._socket.sendall(f"PUB {subject} {self._inbox} {len(body)}\r\n{body}\r\n".encode())
        while words := self._lines.readline().split():
            if words[0] == b"MSG":
                answer: dict[str, Any] = json.loads(self._lines.read(int(words[-1]) + 2))
                error = answer.get("error", {})
                if error and error["err_code"] != NO_MESSAGE:
                    raise RuntimeError(error["description"])
                return answer
            if words[0] == b"PING":
                self._socket.sendall(b"PONG\r\n")
        raise RuntimeError("the connection is closed")

    def create_stream(self, subjects: str, copies: int) -> None:
        """Create the stream S, unless it exists."""
        stream = {"name": "S", "subjects": [subjects], "storage": "file", "num_replicas": copies}
        self.ask("$JS.API.STREAM.CREATE.S", json.dumps(stream))

    def close(self) -> None:
        self._lines.close()
        self._socket.close()


def connect(host: str) -> Connection:
    return Connection(host)


def create_set(client: Connection, hosts: list[str]) -> None:
    client.create_stream("s.*", len(hosts))


def add_to_set(client: Connection, value: int) -> None:
    """Publish a message whose subject is the value, so that one request can list them all."""
    client.ask(f"s.{value}", "")


def read_set(client: Connection) -> list[str]:
    answer = client.ask("$JS.API.STREAM.INFO.S", json.dumps({"subjects_filter": "s.*"}))
    return [subject.removeprefix("s.") for subject in answer["state"].get("subjects", ())]


def main(host: str, what: str, value: str = "") -> object:
    client = Connection(host)
    client.create_stream("s", int(os.environ.get("COPIES", "1")))
    if what == "add":
        return client.ask("s", value)["seq"]
    found: list[str] = []
    while True:
        answer = client.ask("$JS.API.STREAM.MSG.GET.S", json.dumps({"seq": len(found) + 1}))
        if "error" in answer:
            return found
        found.append(base64.b64decode(answer["message"]["data"]).decode())


if __name__ == "__main__":
    try:
        print(json.dumps(main(*sys.argv[1:])))
    except RuntimeError as error:
        sys.exit(str(error))
