"""Accept the connections of workers to a copy on a database server."""

from __future__ import annotations

import socket

from demi.databases.copies import ServerCopy
from demi.databases.mysql.copy import MysqlCopy
from demi.databases.postgres.copy import PostgresCopy
from demi.databases.redis.copy import RedisCopy
from demi.webapp.scenes.databases.base import ProxyLink
from demi.webapp.scenes.databases.mysql import MysqlLink
from demi.webapp.scenes.databases.postgres import PostgresLink
from demi.webapp.scenes.databases.redis import RedisLink


def accept_link(listener: socket.socket, copy: ServerCopy) -> ProxyLink:
    """Accept a worker's connection, and return the link that relays it to the copy."""
    client = listener.accept()[0]
    if isinstance(copy, PostgresCopy):
        return PostgresLink(copy, client)
    if isinstance(copy, MysqlCopy):
        return MysqlLink(copy, client)
    assert isinstance(copy, RedisCopy)
    return RedisLink(copy, client)
