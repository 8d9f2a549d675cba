"""After a failover, tasks that need the pool hang for ever."""

import asyncio
from contextlib import suppress

import asyncpg


async def read(pool):
    with suppress(Exception):
        async with pool.acquire() as connection, connection.transaction():
            async for _ in connection.cursor("SELECT generate_series(1, 3)", prefetch=2):
                pass


async def main():
    pool = await asyncpg.create_pool(min_size=1, max_size=1, ssl=False)
    print("set up", flush=True)
    await asyncio.gather(read(pool), read(pool))


asyncio.run(main())
