"""The same coroutines on the event loop of Linux and in a host, each with both ends of its connections."""

from __future__ import annotations

import asyncio
import contextvars
import random
import socket
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest
from aio_programs import run

from demi.interpose.asyncio.host import Service
from demi.interpose.asyncio.transports import StreamTransport
from demi.interpose.asyncio.world import AsyncioWorld

NAP = 0.02  # seconds in which everything arrives
Case = Callable[[], Awaitable[Any]]


def under_demi(case: Case) -> Any:
    async def main(host: Any) -> None:
        host.state = await case()

    world = AsyncioWorld({"node": Service(main)}, timers="ordered")
    try:
        run(world, 10_000)
        return world.observe().state(0)
    finally:
        world.close()


def on_linux(case: Case) -> Any:
    async def main() -> Any:
        async with asyncio.timeout(20):
            return await case()

    return asyncio.run(main())


class Upper(asyncio.Protocol):
    """Answers in capitals, and says no word of the end."""

    def connection_made(self, transport: Any) -> None:
        self.transport = transport

    def data_received(self, data: bytes) -> None:
        self.transport.write(data.upper())


async def served(handle: Any) -> tuple[Any, Any, Any]:
    """A server, and a client that it serves."""
    server = await asyncio.start_server(handle, "127.0.0.1", 0)
    return server, *await asyncio.open_connection("127.0.0.1", port_of(server))


def port_of(server: Any) -> int:
    return int(server.sockets[0].getsockname()[1])


async def half_closed() -> Any:
    server = await asyncio.get_running_loop().create_server(Upper, "127.0.0.1", 0)
    reader, writer = await asyncio.open_connection("127.0.0.1", port_of(server))
    writer.write(b"hello")
    writer.write_eof()
    return await reader.read()


async def serving_is_cancelled() -> Any:
    server = await asyncio.start_server(lambda *ends: None, "127.0.0.1", 0)
    port = port_of(server)
    serving = asyncio.create_task(server.serve_forever())
    await asyncio.sleep(NAP)
    serving.cancel()
    await asyncio.sleep(NAP)
    try:
        await asyncio.open_connection("127.0.0.1", port)
    except ConnectionRefusedError as error:
        return server.is_serving(), str(error).replace(str(port), "PORT")


async def aborted() -> Any:
    async def handle(reader: Any, writer: Any) -> None:
        await reader.read(5)
        writer.write(b"half")
        writer.transport.abort()

    _, reader, writer = await served(handle)
    writer.write(b"hello")
    return await reader.read()


async def closed_servers_wait() -> Any:
    done = []

    async def handle(reader: Any, writer: Any) -> None:
        await reader.read()
        writer.close()

    server, _, writer = await served(handle)
    await asyncio.sleep(NAP)
    server.close()
    waits = asyncio.create_task(server.wait_closed())
    waits.add_done_callback(lambda task: done.append("all is closed"))
    await asyncio.sleep(NAP)
    done.append("the client closes")
    writer.close()
    await asyncio.sleep(NAP)
    return done


async def callbacks_share_a_context() -> Any:
    variable, seen = contextvars.ContextVar("variable", default="unset"), []

    class Protocol(asyncio.Protocol):
        def connection_made(self, transport):
            seen.append(variable.get())
            variable.set("made")

        def data_received(self, data):
            seen.append(variable.get())
            variable.set("received")

        def connection_lost(self, error):
            seen.append(variable.get())

    variable.set("created")
    loop = asyncio.get_running_loop()
    server = await loop.create_server(Protocol, "127.0.0.1", 0, start_serving=False)
    variable.set("started")
    await server.start_serving()
    _, writer = await asyncio.open_connection(*server.sockets[0].getsockname())
    writer.write(b"x")
    await asyncio.sleep(NAP)
    writer.close()
    await asyncio.sleep(NAP)
    return seen


async def writes_after_the_end() -> Any:
    _, _, writer = await served(lambda *ends: None)
    writer.write_eof()
    with pytest.raises(RuntimeError) as raised:
        writer.write(b"more")
    return str(raised.value)


async def peer_is_gone() -> Any:
    async def handle(reader: Any, writer: Any) -> None:
        await reader.read(1)
        writer.close()

    _, _, writer = await served(handle)
    for count in range(9):
        try:
            writer.write(b"x")
            await writer.drain()
        except OSError as error:
            return count, type(error).__name__
        await asyncio.sleep(NAP)
    return "never"


async def closes_with_unread_bytes() -> Any:
    async def handle(reader: Any, writer: Any) -> None:
        writer.transport.pause_reading()
        writer.write(b"no")
        await asyncio.sleep(2 * NAP)
        writer.close()

    _, reader, writer = await served(handle)
    await asyncio.sleep(NAP)
    writer.write(b"a question")
    await asyncio.sleep(3 * NAP)
    try:
        return await reader.read()
    except OSError as error:
        return type(error).__name__


async def writers_wait() -> Any:
    """For whoever reads nothing, and then everything."""
    read, whole = [], 1 << 25

    async def handle(reader: Any, writer: Any) -> None:
        writer.transport.pause_reading()
        await asyncio.sleep(5 * NAP)
        writer.transport.resume_reading()
        read.append(len(await reader.readexactly(whole)))

    _, _, writer = await served(handle)
    writer.write(bytes(whole))
    drained = asyncio.create_task(writer.drain())
    await asyncio.sleep(NAP)
    waited = not drained.done()
    await drained
    while not read:
        await asyncio.sleep(NAP)
    return waited, read


async def bare_sockets() -> Any:
    loop, listener = asyncio.get_running_loop(), socket.socket()
    listener.setblocking(False)
    listener.bind(("127.0.0.1", 0))
    listener.listen()
    client = socket.socket()
    client.setblocking(False)
    accepting = asyncio.create_task(loop.sock_accept(listener))
    await loop.sock_connect(client, listener.getsockname())
    other, address = await accepting
    same = address == client.getsockname()
    await loop.sock_sendall(client, b"hello")
    buffer, heard = bytearray(3), []
    got = await loop.sock_recv(other, 2), await loop.sock_recv_into(other, buffer), bytes(buffer)
    loop.add_reader(client, lambda: heard.append(client.recv(9)))
    transport, _ = await loop.connect_accepted_socket(Upper, other)
    await loop.sock_sendall(client, b"bye")
    await asyncio.sleep(NAP)
    loop.remove_reader(client)
    transport.close()
    client.close()
    listener.close()
    return same, got, heard


async def sends_a_file() -> Any:
    async def handle(reader: Any, writer: Any) -> None:
        with Path(__file__).open("rb") as file:
            await asyncio.get_running_loop().sendfile(writer.transport, file, 3, 40)
        writer.close()

    _, reader, _ = await served(handle)
    return await reader.read()


class Heard(asyncio.DatagramProtocol):
    def __init__(self) -> None:
        self.data: list[bytes] = []

    def datagram_received(self, data: bytes, addr: Any) -> None:
        self.data.append(data)


async def connected_datagrams() -> Any:
    loop = asyncio.get_running_loop()
    made = [await loop.create_datagram_endpoint(Heard, ("127.0.0.1", 0)) for _ in range(2)]
    (one, heard), (stranger, _) = made
    peer = one.get_extra_info("sockname")
    client, hears = await loop.create_datagram_endpoint(Heard, remote_addr=peer)
    client.sendto(b"hello")
    stranger.sendto(b"listen to me", client.get_extra_info("sockname"))
    one.sendto(b"welcome", client.get_extra_info("sockname"))
    await asyncio.sleep(NAP)
    for transport in (one, stranger, client):
        transport.close()
    return heard.data, hears.data, client.get_extra_info("peername") == peer


@pytest.mark.slow_after(2)
@pytest.mark.parametrize(
    ("case", "wanted"),
    [
        (half_closed, b"HELLO"),
        (serving_is_cancelled, (False, "[Errno 111] Connect call failed ('127.0.0.1', PORT)")),
        (aborted, b"half"),
        (closed_servers_wait, None),
        (callbacks_share_a_context, ["created", "made", "received"]),
        (writes_after_the_end, "Cannot call write() after write_eof()"),
        (peer_is_gone, (2, "ConnectionResetError")),
        (closes_with_unread_bytes, None),
        (writers_wait, (True, [1 << 25])),
        (bare_sockets, (True, (b"he", 3, b"llo"), [b"BYE"])),
        (sends_a_file, Path(__file__).read_bytes()[3:43]),
        (connected_datagrams, ([b"hello"], [b"welcome"], True)),
    ],
)
def test_a_program_sees_what_it_sees_on_linux(case: Case, wanted: Any) -> None:
    """wanted: None where it differs among versions of Python or Linux."""
    real = on_linux(case)
    assert under_demi(case) == real
    assert wanted in (None, real)


class Talker(asyncio.Protocol):
    """One end, which writes down what it hears."""

    def __init__(self, name: str, log: list[str], keep: bool) -> None:
        self.name, self.log, self.keep = name, log, keep
        self.transport: Any = None

    def connection_made(self, transport: Any) -> None:
        self.transport = transport
        self.log.append(f"{self.name} made")

    def data_received(self, data: bytes) -> None:
        self.log.append(f"{self.name} data {data!r}")

    def eof_received(self) -> bool:
        self.log.append(f"{self.name} eof")
        return self.keep

    def connection_lost(self, error: Exception | None) -> None:
        self.log.append(f"{self.name} lost {type(error).__name__}")


CALLS: dict[str, Callable[[Any], Any]] = {
    "write": lambda transport: transport.write(b"x"),
    "end": lambda transport: transport.write_eof(),
    "close": lambda transport: transport.close(),
    "abort": lambda transport: transport.abort(),
    "pause": lambda transport: transport.pause_reading(),
    "resume": lambda transport: transport.resume_reading(),
    "asks": lambda transport: (transport.is_closing(), transport.is_reading()),
}


async def talk(seed: int) -> list[list[str]]:
    """Random calls on both transports of a connection: what they gave, and what the protocols then heard."""
    draw, log = random.Random(seed), []
    ends = [Talker(name, log, draw.random() < 0.5) for name in ("server", "client")]
    loop = asyncio.get_running_loop()
    server = await loop.create_server(lambda: ends[0], "127.0.0.1", 0)
    await loop.create_connection(lambda: ends[1], "127.0.0.1", port_of(server))
    ends[1].transport.write(b"!")
    held = []  # a transport that nobody has is closed when the collector finds it
    rounds = []
    for _ in range(10):
        for _ in range(12):  # as often the loop looks what has arrived, however busy the machine is
            await asyncio.sleep(0)
        await asyncio.sleep(0.001)
        rounds.append(sorted(log))
        log.clear()
        end, call = draw.choice(ends), draw.choice(list(CALLS))
        held.append(end.transport)
        try:
            rounds.append([end.name, call, str(CALLS[call](end.transport))])
        except (OSError, RuntimeError) as error:
            rounds.append([end.name, call, str(error)])
    server.close()
    return rounds


@pytest.mark.slow
def test_random_calls_on_transports_are_heard_as_on_linux() -> None:
    async def all_at_once() -> Any:
        return await asyncio.gather(*map(talk, range(100)))

    real, simulated = on_linux(all_at_once), under_demi(all_at_once)
    for seed, (one, other) in enumerate(zip(real, simulated, strict=True)):
        assert other == one, seed


def test_the_shorter_ways_of_transports_change_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    """asyncio's own `write` and `_read_ready` do the same, event for event."""

    async def server(host: Any) -> None:
        async def handle(reader: Any, writer: Any) -> None:
            while line := await reader.readline():
                writer.write(line + b"again\n")
            writer.close()

        await asyncio.start_server(handle, "0.0.0.0", 7)

    async def client(host: Any) -> None:
        reader, writer = await asyncio.open_connection("server", 7)
        writer.write(b"one\ntwo\n")
        host.state = await reader.readexactly(8)
        writer.write_eof()
        host.state += await reader.read()

    def events() -> tuple[list[str], bytes, Any]:
        world = AsyncioWorld({"server": Service(server), "client": Service(client)})
        try:
            return run(world), world.digest(), world.observe().state(1)
        finally:
            world.close()

    short = events()
    monkeypatch.delattr(StreamTransport, "write")
    monkeypatch.setattr(StreamTransport, "_update_fast_path", lambda self: None)
    assert events() == short
    assert short[2] == b"one\nagain\ntwo\nagain\n"
