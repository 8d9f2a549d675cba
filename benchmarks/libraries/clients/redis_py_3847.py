"""After its release was cancelled, a lock stays held and nobody owns it."""

import asyncio
from contextlib import suppress

from redis.asyncio import Redis


async def main():
    lock = Redis().lock("it")
    await lock.acquire()
    print("set up", flush=True)
    with suppress(TimeoutError):
        async with asyncio.timeout(1):
            await lock.release()
    await asyncio.sleep(10)
    assert await lock.owned() or not await lock.locked(), "nobody can release the lock"


asyncio.run(main())
