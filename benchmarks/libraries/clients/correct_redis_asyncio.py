"""A correct client: its requests are idempotent, have a timeout, and are repeated until they succeed."""

import asyncio

from redis.asyncio import Redis, RedisError


async def echo(client, word):
    while True:
        try:
            assert await client.echo(word) == word
            return
        except RedisError, OSError:
            await asyncio.sleep(1)


async def main():
    client = Redis(socket_timeout=2, socket_connect_timeout=2)
    print("set up", flush=True)
    await asyncio.gather(echo(client, b"one"), echo(client, b"two"))


asyncio.run(main())
