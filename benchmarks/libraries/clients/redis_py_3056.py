"""BlockingConnectionPool deadlocks, and does not recover, once connecting has failed."""

import asyncio

from redis.asyncio import BlockingConnectionPool, Redis, RedisError


async def main():
    redis = Redis(connection_pool=BlockingConnectionPool(max_connections=2, timeout=None))
    await redis.ping()
    print("set up", flush=True)
    for _ in range(3):
        while True:
            try:
                await redis.set("n", 1)
                break
            except RedisError, OSError:
                await asyncio.sleep(1)


asyncio.run(main())
