"""Connections that leave the run reach a stub, whichever client makes them."""

from __future__ import annotations

import asyncio
import smtplib
import socket

import pytest

from demi.interpose.asyncio.host import Service
from demi.interpose.asyncio.request_scope import enter_request
from demi.interpose.asyncio.world import AsyncioWorld

URL = "https://pay.example/charge"


class Http:
    greeting, closed = b"", False

    def feed(self, data):
        complete = data.startswith(b"GET /charge") and data.endswith(b"\r\n\r\n")
        return b"HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\npaid" if complete else b""


class Smtp:
    greeting, closed = b"220 ready\r\n", False

    def feed(self, data):
        self.closed = data.lower().startswith(b"quit")
        return b"221 bye\r\n" if self.closed else b"250 ok\r\n"


def run(client):
    """Return the client's result, the connections that it made and the labels of all events."""
    dialled, results, labels = [], [], []

    def make_peer(name, port, request):
        dialled.append((name, port, request))
        return {443: Http(), 25: Smtp()}.get(port)

    async def main(host):
        host.loop.outside = make_peer
        enter_request("first")
        results.extend(await asyncio.gather(client(), return_exceptions=True))

    world = AsyncioWorld({"api": Service(main)}, threads=True)
    try:
        while not results:
            labels.append(world.label(event := world.enabled()[0]))
            world.step(event)
    finally:
        world.close()
    return results[0], dialled, labels


def blocking(library):
    if library == "urllib":
        from urllib.request import urlopen

        return lambda: urlopen(URL, timeout=5).read().decode()
    module = pytest.importorskip(library)
    return lambda: module.get(URL, timeout=5).text


@pytest.mark.slow_after(1)
@pytest.mark.parametrize("library", ["urllib", "requests", "httpx"])
@pytest.mark.parametrize("in_thread", [True, False])
@pytest.mark.filterwarnings("ignore:System time is way off")  # The clock of a node starts in 2023.
def test_blocking_clients(library, in_thread):
    fetch = blocking(library)

    async def client():
        return await asyncio.to_thread(fetch) if in_thread else fetch()

    result, dialled, labels = run(client)
    assert (result, dialled) == ("paid", [("pay.example", 443, "first")])
    assert len(labels) == in_thread, "only a thread can be preempted while it waits"


@pytest.mark.parametrize("library", ["httpx", "aiohttp"])
def test_async_clients(library):
    module = pytest.importorskip(library)

    async def client():
        if library == "httpx":
            async with module.AsyncClient() as session:
                return (await session.get(URL)).text
        async with module.ClientSession() as session, session.get(URL) as response:
            return await response.text()

    result, dialled, labels = run(client)
    assert (result, dialled) == ("paid", [("pay.example", 443, "first")])
    assert "pay.example.reply" in labels


def test_a_peer_can_speak_first_and_listen_on_localhost():
    def send():
        with smtplib.SMTP("localhost") as server:
            return server.noop()

    result, dialled, _ = run(lambda: asyncio.to_thread(send))
    assert (result, dialled) == ((250, b"ok"), [("localhost", 25, "first")])


def test_without_a_peer_the_connection_is_refused():
    result, _, _ = run(lambda: asyncio.to_thread(socket.create_connection, ("db.example", 5432)))
    assert isinstance(result, ConnectionRefusedError)


def test_a_silent_peer_times_out_in_virtual_time():
    def wait():
        return socket.create_connection(("pay.example", 443), timeout=30).recv(1)

    assert isinstance(run(lambda: asyncio.to_thread(wait))[0], TimeoutError)
