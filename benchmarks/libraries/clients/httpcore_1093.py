"""Requests that are cancelled while they wait for the pool can leak its connections for ever."""

import asyncio
from contextlib import suppress

import httpcore

URL = "http://localhost:8000/none"


async def request(pool):
    with suppress(TimeoutError):
        async with asyncio.timeout(1):
            await pool.request("GET", URL)


async def main():
    pool = httpcore.AsyncConnectionPool(max_connections=1)
    await pool.request("GET", URL)
    print("set up", flush=True)
    await asyncio.gather(*(request(pool) for _ in range(3)))
    leaked = [connection for connection in pool.connections if not connection.is_idle()]
    assert not leaked, f"no request is left, but {leaked}"


asyncio.run(main())
