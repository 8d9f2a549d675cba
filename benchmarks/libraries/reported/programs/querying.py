"""Three tasks share one pooled connection. Those that take longer than a second are cancelled."""

import asyncio
import sys

from psycopg_pool import AsyncConnectionPool


async def query(pool):
    async with pool.connection() as connection:
        await connection.execute("SELECT 1")


async def main():
    address = f"host={sys.argv[1]} user=postgres sslmode=disable"
    async with AsyncConnectionPool(address, min_size=1, max_size=1, open=False) as pool:
        await pool.wait()
        tasks = [asyncio.create_task(query(pool)) for _ in range(3)]
        await asyncio.wait(tasks, timeout=1)
        cancelled = [task for task in tasks if task.cancel()]
        await asyncio.wait(tasks)
        if any(not task.cancelled() and task.exception() is None for task in cancelled):
            print("a cancellation was swallowed", flush=True)


asyncio.run(main())
