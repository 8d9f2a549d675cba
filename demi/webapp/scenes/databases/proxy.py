"""Accept the connections of workers to a copy on a database server."""

from __future__ import annotations

import socket

from demi.databases.copies import ServerCopy
from demi.databases.links import ProxyLink
from demi.databases.mysql.copy import MysqlCopy
from demi.databases.mysql.link import MysqlLink
from demi.databases.postgres.copy import PostgresCopy
from demi.databases.postgres.link import IdleSession, PostgresLink
from demi.databases.redis.copy import RedisCopy
from demi.databases.redis.link import RedisLink
from demi.interpose.framing.databases import Resp, postgres_messages, read
from demi.interpose.framing.mysql import MySql


def open_link(
    copy: ServerCopy, client: socket.socket, idle: list[IdleSession] | None = None
) -> ProxyLink:
    """Return the relay between a client and a copy, with the framing of its protocol."""
    if isinstance(copy, PostgresCopy):
        return PostgresLink(copy, client, postgres_messages, idle)
    if isinstance(copy, MysqlCopy):
        return MysqlLink(copy, client, MySql().pair())
    assert isinstance(copy, RedisCopy)
    return RedisLink(copy, client, Resp().pair(), read)


class Proxy:
    """A loopback port that leads to a copy, for as long as one scene lasts."""

    def __init__(self, copy: ServerCopy) -> None:
        self.copy = copy
        self.listener = socket.create_server(("127.0.0.1", 0))
        self._sessions: list[IdleSession] = []

    def accept(self, may_reuse: bool) -> ProxyLink:
        """Accept a worker's connection. If `may_reuse`, it may continue an earlier session on the server."""
        return open_link(
            self.copy, self.listener.accept()[0], self._sessions if may_reuse else None
        )

    def close(self) -> None:
        """Close the port and the idle sessions."""
        self.listener.close()
        while self._sessions:
            self._sessions.pop().server.close()
