"""A timeout of `acquire` can leak a connection, so that the pool never closes."""

import asyncio
from contextlib import suppress

import asyncpg


async def use(pool):
    with suppress(TimeoutError, OSError, asyncpg.PostgresError, asyncpg.InterfaceError):
        async with pool.acquire(timeout=1) as connection:
            await connection.execute("select 1")


async def main():
    pool = await asyncpg.create_pool(min_size=1, max_size=1)
    print("set up", flush=True)
    await asyncio.gather(*(use(pool) for _ in range(3)))
    await pool.close()


asyncio.run(main())
