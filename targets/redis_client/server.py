"""A small redis in memory: enough of RESP2 for a client with a connection pool.

Commands: PING, ECHO, SELECT, CLIENT, GET, SET, DEL, INCR, INCRBY.  RESP2: the redis protocol spec.
"""

from __future__ import annotations

import asyncio

PORT = 6379


class Store:
    """An in-memory key-value store that speaks RESP2."""

    def __init__(self) -> None:
        self.values: dict[bytes, bytes] = {}

    async def handle(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Serve one client connection until it closes."""
        while (command := await read_command(reader)) is not None:
            writer.write(self.answer(command))
            await writer.drain()
        writer.close()

    def answer(self, command: list[bytes]) -> bytes:
        """Execute one Redis command, and return its encoded reply."""
        name, args = command[0].upper(), command[1:]
        if name == b"GET":
            return bulk(self.values.get(args[0]))
        if name == b"SET":
            self.values[args[0]] = args[1]
            return b"+OK\r\n"
        if name == b"DEL":
            return b":%d\r\n" % sum(self.values.pop(key, None) is not None for key in args)
        if name in (b"INCR", b"INCRBY"):
            value = int(self.values.get(args[0], b"0")) + (int(args[1]) if name == b"INCRBY" else 1)
            self.values[args[0]] = b"%d" % value
            return b":%d\r\n" % value
        if name == b"ECHO":
            return bulk(args[0])
        if name == b"PING":
            return b"+PONG\r\n"
        return b"+OK\r\n" if name in (b"SELECT", b"CLIENT") else b"-ERR unknown command\r\n"


def bulk(value: bytes | None) -> bytes:
    """Encode a RESP bulk string, or the null bulk string for None."""
    return b"$-1\r\n" if value is None else b"$%d\r\n%s\r\n" % (len(value), value)


async def read_command(reader: asyncio.StreamReader) -> list[bytes] | None:
    """Read one RESP command as a list of arguments, or return None at the end of the stream."""
    line = await reader.readline()
    if not line:
        return None
    parts = []
    for _ in range(int(line[1:])):
        size = int((await reader.readline())[1:])
        parts.append((await reader.readexactly(size + 2))[:-2])
    return parts


async def serve(store: Store) -> None:
    """Start serving a store on the Redis port."""
    await asyncio.start_server(store.handle, "0.0.0.0", PORT)
