"""How the services of the shop talk: JSON over HTTP, with aiohttp on both sides."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable
from typing import Any

import aiohttp
from aiohttp import web

PORT = 8000
PATIENCE = 2.0  # seconds that one service waits for another
TOKEN_SECONDS = 2.0  # for which the token of a buyer is valid
IDLE_SECONDS = 60.0  # before an idle connection is closed
Handler = Callable[[web.Request], Awaitable[web.Response]]


async def serve(routes: dict[str, Handler]) -> None:
    """Start an aiohttp server with these handlers, keyed by texts such as `POST /path`."""
    app = web.Application()
    for route, handler in routes.items():
        method, path = route.split()
        app.router.add_route(method, path, handler)
    runner = web.AppRunner(app, access_log=None, keepalive_timeout=IDLE_SECONDS)
    await runner.setup()
    await web.TCPSite(runner, "0.0.0.0", PORT).start()


class Client:
    """A JSON client for calls between services. `owes` lists the background calls not yet confirmed."""

    def __init__(self, patience: float = PATIENCE) -> None:
        self._session = aiohttp.ClientSession(
            connector=aiohttp.TCPConnector(keepalive_timeout=IDLE_SECONDS),
            timeout=aiohttp.ClientTimeout(total=patience),
        )
        self.owes: list[str] = []
        self._tasks: list[asyncio.Task[None]] = []  # asyncio keeps no reference to them

    async def ask(self, method: str, place: str, body: object = None) -> tuple[int, Any]:
        """Call `service/path`, and return the status and JSON body. The status is 0 if no response came."""
        service, _, path = place.partition("/")
        url = f"http://{service}:{PORT}/{path}"
        try:
            async with self._session.request(method, url, json=body) as answer:
                return answer.status, await answer.json() if answer.status == 200 else None
        except (aiohttp.ClientError, TimeoutError):
            return 0, None

    def surely(self, place: str, body: object) -> None:
        """POST in the background, retrying until it succeeds."""

        async def post() -> None:
            """Repeat the POST every second until it succeeds."""
            while (await self.ask("POST", place, body))[0] != 200:
                await asyncio.sleep(1)
            self.owes.remove(place)

        self.owes.append(place)
        self._tasks.append(asyncio.create_task(post()))


def sign(name: str) -> str:
    """Return a short-lived token for the caller `name`."""
    return f"{name}@{time.time() + TOKEN_SECONDS}"


def expired(token: str) -> bool:
    """Return whether a token's lifetime has passed."""
    return time.time() > float(token.partition("@")[2])


DONE = {"done": True}


def done() -> web.Response:
    """Return the standard success response."""
    return web.json_response(DONE)
