"""demi's own web server gives applications their paths as real servers do."""

from __future__ import annotations

import asyncio
from contextlib import closing
from typing import Any

import pytest

from demi.interpose.asyncio.serving import PORT, serve
from demi.interpose.asyncio.world import AsyncioWorld, Service


def wsgi(environ: dict[str, Any], start_response: Any) -> list[bytes]:
    start_response("200 OK", [])
    return [environ["PATH_INFO"].encode("latin1")]


async def asgi(scope: dict[str, Any], receive: Any, send: Any) -> None:
    if scope["type"] == "http":
        await send({"type": "http.response.start", "status": 200})
        await send({"type": "http.response.body", "body": scope["path"].encode()})


@pytest.mark.slow_after(1)
@pytest.mark.parametrize("app", [wsgi, asgi])
@pytest.mark.parametrize("path", ["/b%C3%BCcher/%E6%9C%AC", "/bücher/本"])
def test_a_path_that_is_not_ascii_arrives_intact(app: Any, path: str) -> None:
    bodies = []

    async def main(host: Any) -> None:
        await serve(host, app)
        reader, writer = await asyncio.open_connection("localhost", PORT)
        writer.write(f"GET {path} HTTP/1.1\r\n\r\n".encode())
        bodies.append((await reader.read(1000)).partition(b"\r\n\r\n")[2].decode())

    with closing(AsyncioWorld({"api": Service(main)}, threads=True)) as world:
        world.reset(0)
        while world.enabled():
            world.take(world.enabled()[0])
    assert bodies == ["/bücher/本"]
