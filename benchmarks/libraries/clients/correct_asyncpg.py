"""A correct client: its requests are idempotent, have a timeout, and are repeated until they succeed."""

import asyncio

import asyncpg


async def ask():
    connection = await asyncpg.connect(ssl=False)
    try:
        return await connection.fetchval("SELECT 7")
    finally:
        connection.terminate()


async def retry():
    while True:
        try:
            return await asyncio.wait_for(ask(), 2)
        except Exception:
            await asyncio.sleep(1)


print("set up", flush=True)
assert asyncio.run(retry()) == 7
