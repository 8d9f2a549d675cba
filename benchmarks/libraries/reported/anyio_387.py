"""anyio #387: a lock stays locked after a cancellation."""

import asyncio
from types import SimpleNamespace

import anyio

import demi


async def server(host):
    host.state = state = SimpleNamespace(open=0)
    lock = anyio.Lock()

    async def handle():
        async with lock:
            await asyncio.sleep(0.1)

    async def session(reader, writer):
        await reader.readline()
        state.open += 1
        handler = asyncio.create_task(handle())
        handler.add_done_callback(lambda _: setattr(state, "open", state.open - 1))
        await reader.read()
        handler.cancel()  # As a web server does when its client hangs up.

    await asyncio.start_server(session, "0.0.0.0", 700)


target = demi.services("anyio_387", {"server": server, "client": None}, items=(2, 4))


@target.input("client", waits=[False, True])
async def request(waits):
    reader, writer = await asyncio.open_connection("server", 700)
    writer.write(b"hello\n")
    if waits:
        await reader.read()
    writer.close()


@target.eventually
def requests_end(view):
    return (
        f"{view['server'].open} requests hang" if view["server"] and view["server"].open else None
    )
