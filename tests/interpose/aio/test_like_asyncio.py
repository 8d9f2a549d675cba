"""Small programs give the same result in a simulated host as on a real event loop."""

import asyncio
import random
import socket
import time
from types import SimpleNamespace

import pytest

from demi.core.events import External, Kind
from demi.interpose.asyncio.host import Service
from demi.interpose.asyncio.world import AsyncioWorld


async def spins_until_a_timer():
    task = asyncio.create_task(asyncio.sleep(0.01, "woken"))
    while not task.done():
        await asyncio.sleep(0)
    return task.result()


async def spins_on_the_clock():
    end = time.monotonic() + 0.01
    while time.monotonic() < end:
        await asyncio.sleep(0)
    return "later"


async def abandons_a_generator():
    closed = asyncio.Event()

    async def numbers():
        try:
            yield 1
        finally:
            await asyncio.sleep(0)
            closed.set()

    async for _ in numbers():
        break
    return await closed.wait()


async def talks_over_a_socket_pair():
    one, other = socket.socketpair()
    other.send(b"early ")
    early = one.recv(10)
    reader, writer = await asyncio.open_connection(sock=one)
    asyncio.get_running_loop().call_later(0.001, lambda: (other.send(b"late"), other.close()))
    late = await reader.read()
    writer.close()
    return early + late


async def loses_an_error():
    messages = []
    loop = asyncio.get_running_loop()
    loop.set_exception_handler(lambda _, report: messages.append(report["message"]))

    async def fail():
        raise KeyError("lost")

    asyncio.create_task(fail())  # noqa: RUF006 - nobody is to hold it
    await asyncio.sleep(0.001)
    return messages


async def inspects_handles():
    loop = asyncio.get_running_loop()
    fired, cancelled = loop.call_later(0, int), loop.call_later(9, int)
    cancelled.cancel()
    await asyncio.sleep(0.001)
    kinds = isinstance(fired, asyncio.TimerHandle), isinstance(loop.call_soon(int), asyncio.Handle)
    return fired.cancelled(), cancelled.cancelled(), kinds


@pytest.mark.slow_after(1)
@pytest.mark.parametrize(
    "program",
    [
        spins_until_a_timer,
        spins_on_the_clock,
        abandons_a_generator,
        talks_over_a_socket_pair,
        loses_an_error,
        inspects_handles,
    ],
)
def test_a_host_behaves_like_a_real_loop(program):
    seen = SimpleNamespace(result=None)

    async def main(host):
        seen.result = await program()

    world = AsyncioWorld({"a": Service(main)})
    try:
        seen.result = None
        assert world.reset(1).failure is None
        while enabled := world.enabled():
            assert world.take(enabled[0]).failure is None
    finally:
        world.close()
    assert seen.result == asyncio.run(program())


SHARED = random.Random()


def test_a_generator_from_before_the_run_repeats_and_a_seeded_one_keeps_its_numbers():
    draws = []

    async def main(host):
        draws.append((SHARED.randrange(1 << 30), SHARED.random(), random.Random(7).random()))

    world = AsyncioWorld({"a": Service(main)})
    try:
        for seed in (1, 1, 2):
            world.reset(seed)
    finally:
        world.close()
    assert draws[-3] == draws[-2] != draws[-1]
    assert draws[-1][2] == random.Random(7).random()


@pytest.mark.slow_after(1)
@pytest.mark.parametrize("kind", ["X25519", "Ed25519", "X448", "Ed448", "SECP256R1", "SECP521R1"])
def test_generated_keys_repeat_in_hosts_and_nowhere_else(kind):
    name = "ec" if kind.startswith("SECP") else kind.lower()
    module = pytest.importorskip(f"cryptography.hazmat.primitives.asymmetric.{name}")
    keys = []

    def generate():
        if name == "ec":
            key = module.generate_private_key(getattr(module, kind)())
            return key.private_numbers().private_value
        return getattr(module, f"{kind}PrivateKey").generate().private_bytes_raw()

    async def main(host):
        keys.extend([generate(), generate()])

    world = AsyncioWorld({"a": Service(main), "b": Service(main)})
    try:
        world.reset(0)
        outside = {generate(), generate()}
    finally:
        world.close()
    assert keys[:4] == keys[4:]
    assert len({*keys, *outside}) == 6


def test_a_restarted_host_connects_with_the_descriptor_of_its_predecessor():
    async def server(host):
        await asyncio.start_server(lambda reader, writer: None, "0.0.0.0", 700)

    async def client(host):
        host.state = await asyncio.open_connection("server", 700)
        print("connected")

    world = AsyncioWorld(
        {"client": Service(client, bool), "server": Service(server)}, latency="true"
    )
    try:
        world.reset(1)
        logs = []
        for kinds in ((), (Kind.CRASH, Kind.RESTART)):
            for kind in kinds:
                world.take(world.offer([External(kind, ("client",))])[0])
            while enabled := world.enabled():
                logs += world.take(enabled[0]).log
    finally:
        world.close()
    assert logs == ["connected", "connected"]
