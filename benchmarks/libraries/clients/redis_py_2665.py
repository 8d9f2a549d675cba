"""After a command was cancelled, the next one gets its response."""

import asyncio
from contextlib import suppress

from redis.asyncio import Redis, RedisError


async def main():
    redis = Redis(single_connection_client=True)
    await redis.mset({key: key for key in "abc"})
    print("set up", flush=True)
    for key in "abc":
        with suppress(TimeoutError, RedisError, OSError):
            value = await asyncio.wait_for(redis.get(key), 1)
            assert value in (key.encode(), None), f"GET {key} returned {value}"


asyncio.run(main())
