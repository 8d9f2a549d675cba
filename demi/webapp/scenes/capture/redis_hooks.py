"""Observe the commands of redis-py, and point the connections of a worker at the copy."""

from __future__ import annotations

import asyncio
import inspect
import socket
import weakref
from typing import Any

from demi.databases.model import REDIS, Address, Snapshot
from demi.databases.redis.copy import snapshot_redis
from demi.databases.statements import parse_redis
from demi.interpose.framing.databases import Resp, read
from demi.webapp.scenes.capture.gate import Gate
from demi.webapp.scenes.capture.tracking import TRACKER, Source


class RedisSource(Source):
    """The Redis server of one of redis-py's connections."""

    def __init__(self, connection: Any) -> None:
        host = getattr(connection, "path", "") or connection.host
        port = int(getattr(connection, "port", 0) or 0)
        user = connection.username or ""
        password = connection.password or ""
        self.address = Address(REDIS, str(connection.db or 0), host, port, user, password)

    def snapshot(self) -> Snapshot:
        """Dump the keys of the Redis server."""
        return snapshot_redis(self.address)


def hook_connections(module: Any) -> None:
    """Patch `redis.connection` or `redis.asyncio.connection` so that its commands are reported."""
    # Only these classes talk to a server; fakeredis derives its own from them.
    kinds = module.Connection, module.SSLConnection, module.UnixDomainSocketConnection
    base = getattr(module, "AbstractConnection", module.Connection)
    real_send = base.send_packed_command
    connections: weakref.WeakSet[Any] = weakref.WeakSet()

    def send_packed_command(
        connection: Any, command: Any, *arguments: object, **options: object
    ) -> Any:
        """Report a Redis command to the tracker or, in a worker, to the scheduler, and then send it."""
        if type(connection) in kinds and TRACKER.gate is not None:
            connections.add(connection)
            TRACKER.gate.announce_call()
        elif type(connection) in kinds and not TRACKER.is_paused:
            connections.add(connection)
            data = command if isinstance(command, bytes) else b"".join(command)
            frames = Resp().pair()[0].feed(data)
            words = [[str(word) for word in read(frame.data)] for frame in frames]
            if words:
                TRACKER.note(RedisSource(connection), parse_redis(words))
        return real_send(connection, command, *arguments, **options)

    def drop_sockets(gate: Gate) -> None:
        """Make inherited Redis connections reconnect, without closing the sockets that the test
        still uses.
        """
        for connection in connections:
            gate.inherited.append(dict(vars(connection)))
            connection._sock = connection._reader = connection._writer = None

    def set_up_worker(gate: Gate) -> None:
        """Make a worker's Redis connections go to the copy of their server."""

        def copy_of(connection: Any) -> tuple[str, int]:
            """Return the host and port of the Redis copy for a connection, and drop its credentials."""
            port = gate.port_of(RedisSource(connection).address)
            connection.username = connection.password = connection.credential_provider = None
            return "127.0.0.1", port

        async def open_streams(connection: Any) -> None:
            """Connect an asyncio connection of redis-py to the copy of its server."""
            connection._reader, connection._writer = await asyncio.open_connection(
                *copy_of(connection)
            )

        def open_socket(connection: object) -> socket.socket:
            """Return a socket that is connected to the copy of a connection's server."""
            return socket.create_connection(copy_of(connection))

        for kind in kinds:
            kind._connect = open_streams if inspect.iscoroutinefunction(real_send) else open_socket

    base.send_packed_command = send_packed_command
    TRACKER.worker_setups.append(set_up_worker)
    TRACKER.request_setups.append(drop_sockets)
