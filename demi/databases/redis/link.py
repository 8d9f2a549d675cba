"""Relay a worker's connection to the copy of a Redis database."""

from __future__ import annotations

import socket
from collections import deque
from collections.abc import Callable, Iterable

from demi.databases.links import ProxyLink, connect_socket
from demi.databases.redis.copy import RedisCopy
from demi.databases.statements import parse_redis
from demi.databases.wire import Decoder


class RedisLink(ProxyLink):
    """Relays a worker's Redis connection to the copy, holding each command until it is released.

    A MULTI block, which redis-py sends at once, counts as one statement.
    """

    database: RedisCopy

    def __init__(
        self,
        database: RedisCopy,
        client: socket.socket,
        decoders: tuple[Decoder, Decoder],
        read: Callable[[bytes], Iterable[object]],
    ) -> None:
        """Connect to the copy's server. `read` returns the words of a command."""
        path = database.socket_path
        super().__init__(database, client, connect_socket(path, 0, path))
        self.in_transaction = False
        self._commands, self._replies = decoders
        self._read = read
        self._block: list[bytes] = []
        self._replies_due: deque[int] = deque()

    def from_client(self, data: bytes) -> None:
        """Split a worker's bytes into commands, and hold each command or whole MULTI block."""
        for name, command in self._commands.feed(data):
            self._block.append(bytes(command))
            is_open = name == "MULTI" or (len(self._block) > 1 and name not in ("EXEC", "DISCARD"))
            if not is_open:
                self._hold_block()

    def _hold_block(self) -> None:
        """Queue the collected commands as one statement."""
        words = [[str(word) for word in self._read(command)] for command in self._block]
        for command in words:
            self.database.check_command(command)
            if command[0].upper() == "SELECT" and [*command[1:]] != [
                self.database.address.database
            ]:
                self.database = self.database.switch_to("".join(command[1:]))
        self.queue.append((parse_redis(words), b"".join(self._block)))
        self._replies_due.append(len(self._block))
        self._block = []

    def from_server(self, data: bytes) -> None:
        """Forward replies to the worker, and note when the running block has all of them."""
        self.client.sendall(data)
        for label, reply in self._replies.feed(data):
            if label == "error":
                self.database.check_error(reply.decode("utf-8", "replace"))
            if self.is_running:
                self._replies_due[0] -= 1
                if not self._replies_due[0]:
                    self._replies_due.popleft()
                    self.is_running = False

    def is_waiting(self) -> bool:
        """Return whether the server has a blocked client."""
        return bool(self.database.client.info("clients")["blocked_clients"])
