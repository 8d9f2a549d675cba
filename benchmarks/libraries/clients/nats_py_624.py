"""The flusher task stops with InvalidStateError around a reconnection, and nothing is sent any more."""

import asyncio
from contextlib import suppress

import nats


async def report(error):
    if isinstance(error, asyncio.InvalidStateError):
        print("InvalidStateError", flush=True)


async def main():
    client = await nats.connect("nats://localhost", error_cb=report, max_reconnect_attempts=-1)
    received = []

    async def note(message):
        received.append(message)

    await client.subscribe("news", cb=note)
    await client.flush()
    print("set up", flush=True)
    while len(received) < 3:
        with suppress(nats.errors.Error, OSError):
            await client.publish("news", b"x")
        await asyncio.sleep(1)


asyncio.run(main())
