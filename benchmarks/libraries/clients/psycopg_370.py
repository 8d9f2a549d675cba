"""A pool that has once failed to reconnect in time never tries again."""

import asyncio

import psycopg
from psycopg_pool import AsyncConnectionPool


async def main():
    pool = AsyncConnectionPool("", min_size=1, reconnect_timeout=10, timeout=5)
    await pool.wait()
    print("set up", flush=True)
    for _ in range(20):
        try:
            async with pool.connection() as connection:
                await connection.execute("SELECT 1")
            return
        except psycopg.Error:
            await asyncio.sleep(1)
    raise AssertionError("the pool never reconnects")


asyncio.run(main())
