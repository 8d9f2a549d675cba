"""An HTTP client that runs as its own program: it reads a request and prints the response as JSON lines.

    {"port": 8000, "method": "GET", "path": "/items", "headers": {}, "body": ""}
    {"ok": [200, {"content-type": "application/json"}, "[]"]}

It is copied to its node's folder and uses only plain sockets, so that it starts quickly. Its argument
is the service's address. Further arguments, as `NAME=ADDRESS`, are for requests that name a `service`.
A request that finds its connection closed is retried once on a new one;
status 0 means that there was no response.
"""

import json
import socket
import sys
from typing import Any

Answer = tuple[int, dict[str, str], str]
PATIENCE = 60.0  # seconds without a byte, until a request counts as not answered
TOLD = "content-type", "location", "set-cookie"


class Connection:
    """An HTTP/1.1 connection that is reused between requests, as browsers do."""

    def __init__(self, host: str, port: int) -> None:
        self._socket = socket.create_connection((host, port), PATIENCE)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._left = b""
        self.used = False

    def ask(self, asked: dict[str, Any]) -> Answer:
        """Send a request and return its response; raise OSError if the connection ends first."""
        body = asked.get("body", "").encode()
        headers = {
            "host": f"localhost:{asked['port']}",
            **asked.get("headers", {}),
            "content-length": len(body),
        }
        lines = [
            f"{asked['method']} {asked['path']} HTTP/1.1",
            *(f"{k}: {v}" for k, v in headers.items()),
        ]
        self._socket.sendall("\r\n".join([*lines, "", ""]).encode() + body)
        head = self._until(b"\r\n\r\n").decode("latin1").split("\r\n")
        status, told = int(head[0].split()[1]), dict[str, str]()
        for line in head[1:]:
            name, _, value = line.partition(":")
            name = name.lower()
            told[name] = f"{told[name]}\n{value.strip()}" if name in told else value.strip()
        data = self._content(status, told)
        self.used = told.get("connection", "").lower() != "close"
        return (
            status,
            {name: told[name] for name in TOLD if name in told},
            data.decode("utf-8", "replace"),
        )

    def _content(self, status: int, told: dict[str, str]) -> bytes:
        """Read a response's body, delimited by its length, by chunks, or by the end of the connection."""
        if status in (204, 304):
            return b""
        if "content-length" in told:
            return self._take(int(told["content-length"]))
        if "chunked" in told.get("transfer-encoding", ""):
            data = b""
            while size := int(self._until(b"\r\n").partition(b";")[0], 16):
                data += self._take(size)
                self._until(b"\r\n")
            self._until(b"\r\n")
            return data
        told["connection"], data = "close", self._left
        while more := self._socket.recv(65536):
            data += more
        return data

    def _until(self, mark: bytes) -> bytes:
        """Read and return the bytes up to `mark`, consuming the mark."""
        while mark not in self._left:
            self._more()
        found, _, self._left = self._left.partition(mark)
        return found

    def _take(self, size: int) -> bytes:
        """Read exactly `size` bytes."""
        while len(self._left) < size:
            self._more()
        found, self._left = self._left[:size], self._left[size:]
        return found

    def _more(self) -> None:
        """Receive more bytes into the buffer; raise ConnectionResetError at the end of the stream."""
        data = self._socket.recv(65536)
        if not data:
            raise ConnectionResetError("the connection was closed")
        self._left += data


def main() -> None:
    """Send each request read from standard input, and print its response."""
    addresses = dict(argument.split("=") for argument in sys.argv[2:])
    idle: dict[str, Connection | None] = {}
    for line in sys.stdin:
        asked = json.loads(line)
        address = addresses.get(asked.get("service"), sys.argv[1])
        kept = idle.get(address)
        for again in (True, False):
            try:
                old = kept is not None
                kept = kept or Connection(address, asked["port"])
                said = kept.ask(asked)
                if not kept.used:
                    kept = None
                break
            except OSError as error:
                kept, said = None, (0, {}, f"{type(error).__name__}: {error}")
                if not (old and again) or isinstance(error, TimeoutError):
                    break
        idle[address] = kept
        sys.stdout.write(json.dumps({"ok": said}) + "\n")
        sys.stdout.flush()


if __name__ == "__main__":
    main()
