"""Accept the connections of workers to a copy on a database server."""

from __future__ import annotations

import socket

from demi.databases.copies import ServerCopy
from demi.databases.mysql.copy import MysqlCopy
from demi.databases.postgres.copy import PostgresCopy
from demi.databases.redis.copy import RedisCopy
from demi.webapp.scenes.databases.base import ProxyLink
from demi.webapp.scenes.databases.mysql import MysqlLink
from demi.webapp.scenes.databases.postgres import IdleSession, PostgresLink
from demi.webapp.scenes.databases.redis import RedisLink


class Proxy:
    """A loopback port that leads to a copy, for as long as one scene lasts."""

    def __init__(self, copy: ServerCopy) -> None:
        self.copy = copy
        self.listener = socket.create_server(("127.0.0.1", 0))
        self._sessions: list[IdleSession] = []

    def accept(self, may_reuse: bool) -> ProxyLink:
        """Accept a worker's connection. If `may_reuse`, it may continue an earlier session on the server."""
        client = self.listener.accept()[0]
        if isinstance(self.copy, PostgresCopy):
            return PostgresLink(self.copy, client, self._sessions if may_reuse else None)
        if isinstance(self.copy, MysqlCopy):
            return MysqlLink(self.copy, client)
        assert isinstance(self.copy, RedisCopy)
        return RedisLink(self.copy, client)

    def close(self) -> None:
        """Close the port and the idle sessions."""
        self.listener.close()
        while self._sessions:
            self._sessions.pop().server.close()
