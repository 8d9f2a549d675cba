"""What a program hears of a peer that is gone, and how long it waits for one that is slow: as on Linux."""

from __future__ import annotations

import asyncio
import select
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from aio_programs import do, enabled, ext, run, take

from demi.core.errors import DemiError
from demi.core.events import External, Kind
from demi.interpose.asyncio.host import Host, Service
from demi.interpose.asyncio.world import AsyncioWorld
from demi.interpose.framing.base import Lines
from demi.interpose.framing.recognize import Framing

LINES = {7: Framing(Lines())}
POWER_LOSS = External(Kind.INJECT, ("server",), "power_loss")
Make = Callable[..., AsyncioWorld]


@pytest.fixture
def make() -> Iterator[Make]:
    worlds: list[AsyncioWorld] = []

    def build(services: dict[str, Any], **options: Any) -> AsyncioWorld:
        made = {name: Service(main) for name, main in services.items()}
        worlds.append(AsyncioWorld(made, framing=LINES, **options))
        return worlds[-1]

    yield build
    for world in worlds:
        world.close()


def serving(handle: Callable[[Any, Any, Host], Any]) -> Callable[[Host], Any]:
    async def main(host: Host) -> None:
        await asyncio.start_server(lambda *ends: handle(*ends, host), "0.0.0.0", 7)

    return main


async def closes(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, host: Host) -> None:
    await reader.readline()
    writer.close()


async def answers_half(reader: Any, writer: Any, host: Host) -> None:
    while await reader.readline():
        writer.write(b"half")
    host.state = "told of the end"


async def publisher(host: Host) -> None:
    """Writes lines until it hears that nobody reads them."""
    host.state, (_, writer) = 0, await asyncio.open_connection("server", 7)
    try:
        while host.state < 9:
            writer.write(b"line\n")
            await writer.drain()
            host.state += 1
            await asyncio.sleep(1)
    except OSError as error:
        host.state = (host.state, type(error).__name__)


def test_whoever_writes_to_a_peer_that_has_closed_is_reset(make: Make) -> None:
    world = make({"server": serving(closes), "client": publisher}, timers="ordered")
    run(world)
    assert world.observe().state(1) == (2, "ConnectionResetError")  # on Linux, too


def reads_all(later: float = 0.0) -> Callable[[Host], Any]:
    async def client(host: Host) -> None:
        reader, writer = await asyncio.open_connection("server", 7)
        writer.write(b"all\n")
        try:
            host.state = await reader.readexactly(4)
            if later:
                await asyncio.sleep(later)
                writer.write(b"more\n")
            host.state += await reader.read() + b", and the end"
        except OSError as error:
            host.state = (host.state, type(error).__name__)

    return client


def test_a_killed_program_leaves_the_end_of_the_stream_and_a_machine_without_power_nothing(
    make: Make,
) -> None:
    for crash, later, seen in (
        (ext(Kind.CRASH, "server"), 0, b"half, and the end"),
        (POWER_LOSS, 0, b"half"),
        (POWER_LOSS, 5, b"half"),
    ):
        world = make(
            {"server": serving(answers_half), "client": reads_all(later)}, timers="ordered"
        )
        take(world, "client>server:all")
        take(world, "server>client:part")
        do(world, crash)
        run(world)
        assert world.observe().state(1) == seen, (crash.label, later)
    do(world, ext(Kind.RESTART, "server"))  # TCP has tried again and again, and hears an answer now
    assert run(world) == ["client>server:more", "server>client:reset"]
    assert world.observe().state(1) == (b"half", "ConnectionResetError")


def test_a_connection_begun_while_a_machine_was_off_is_made_when_it_is_back(make: Make) -> None:
    async def late(host: Host) -> None:
        await asyncio.sleep(5)
        await reads_all()(host)

    world = make({"server": serving(closes), "client": late}, timers="ordered")
    do(world, POWER_LOSS)
    assert run(world)[-1] == "client>server:connect"
    assert enabled(world) == []
    do(world, ext(Kind.RESTART, "server"))
    assert run(world)[:2] == ["client>server:connect", "server>client:accepted"]


def test_who_has_stopped_writing_is_told_of_the_end_by_a_plain_protocol(make: Make) -> None:
    class Answers(asyncio.Protocol):
        def connection_made(self, transport: Any) -> None:
            self.transport = transport

        def data_received(self, data: bytes) -> None:
            self.transport.write(b"got it\n")

    async def server(host: Host) -> None:
        await asyncio.get_running_loop().create_server(Answers, "0.0.0.0", 7)

    async def client(host: Host) -> None:
        reader, writer = await asyncio.open_connection("server", 7)
        writer.write(b"x\n")
        writer.write_eof()
        host.state = await reader.read()

    world = make({"server": server, "client": client})
    run(world)
    assert world.observe().state(1) == b"got it\n"


def gives_up(after: float) -> Callable[[Host], Any]:
    async def client(host: Host) -> None:
        reader, writer = await asyncio.open_connection("server", 7)
        writer.write(b"ask\n")
        try:
            await asyncio.wait_for(reader.readline(), after)
        except TimeoutError:
            host.state = "gave up"

    return client


async def ticks(host: Host) -> None:
    await serving(closes)(host)
    while True:
        await asyncio.sleep(0.1)


@pytest.mark.parametrize(("patience", "fired"), [(1.0, 2), (5.0, 10)])
def test_a_message_waits_for_a_second_at_most_however_many_timers_fire(
    make: Make, patience: float, fired: int
) -> None:
    world = make({"server": ticks, "client": gives_up(patience)}, life=20.0)
    assert world.capabilities.timers == "bounded(1)"
    timers = 0
    while len(enabled(world)) > 1:
        take(world, enabled(world)[-1])
        timers += 1
    assert timers == fired
    assert enabled(world) == ["client>server:ask"]
    assert (world.observe().state(1) == "gave up") == (patience == 1.0)


def test_a_program_may_look_whether_an_idle_connection_was_closed(make: Make) -> None:
    async def client(host: Host) -> None:
        _, writer = await asyncio.open_connection("server", 7)
        sock = writer.get_extra_info("socket")
        poll = select.poll()
        poll.register(sock, select.POLLIN)
        host.state = (sock.fileno() > 0, poll.poll(0), select.select([sock], [], [], 0))
        writer.write(b"x\n")
        await asyncio.sleep(1)
        host.state = (*host.state, poll.poll(0) == [(sock.fileno(), select.POLLIN)])
        writer.close()
        await asyncio.sleep(1)
        host.state = (*host.state, sock.fileno())

    world = make({"server": serving(closes), "client": client}, timers="ordered")
    run(world)
    assert world.observe().state(1) == (True, [], ([], [], []), True, -1)


def test_waiting_with_poll_is_refused_by_name(make: Make) -> None:
    async def client(host: Host) -> None:
        _, writer = await asyncio.open_connection("server", 7)
        poll = select.poll()
        poll.register(writer.get_extra_info("socket"), select.POLLIN)
        poll.poll()

    with pytest.raises(DemiError, match=r"poll\(\) would block"):
        make({"server": serving(closes), "client": client})


def test_httpx_uses_a_connection_again(make: Make) -> None:
    httpx = pytest.importorskip("httpx")

    async def server(reader: Any, writer: Any, host: Host) -> None:
        host.state = (host.state or 0) + 1
        while await reader.readline():
            while (await reader.readline()).strip():
                pass
            writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nhi")
        writer.close()

    async def client(host: Host) -> None:
        async with httpx.AsyncClient() as http:
            host.state = [(await http.get("http://server:7/")).text for _ in range(3)]

    world = AsyncioWorld({"server": Service(serving(server)), "client": Service(client)})
    run(world)
    seen = world.observe().state(0), world.observe().state(1)
    world.close()
    assert seen == (1, ["hi", "hi", "hi"])
