"""Pool.wait_closed() can block for ever on a pool that has no connections left."""

import asyncio
from contextlib import suppress

import asyncmy


async def use(pool):
    with suppress(asyncmy.errors.Error, OSError, EOFError):
        async with pool.acquire() as connection, connection.cursor() as cursor:
            await connection.begin()
            await cursor.execute("select sleep(1)")
            await connection.commit()


async def main():
    pool = await asyncmy.create_pool(host="127.0.0.1", user="root", autocommit=True, minsize=1)
    print("set up", flush=True)
    task = asyncio.create_task(use(pool))
    await asyncio.sleep(0.3)
    pool.close()
    await pool.wait_closed()
    await task


asyncio.run(main())
