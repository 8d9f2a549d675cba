"""`demi serve`: from a free port to Ctrl-C.

The socket is opened before anything else, so a port that is in use is an answer and not a
traceback out of a running server.

*Who may ask*: a browser of this machine that shows a page of ours, or somebody with the token.  A server on
loopback is reached by every web page that the user visits, so an address proves nothing.  A page of somebody
else is recognized by the `Host` that it had to name (DNS rebinding) and by the `Origin` that browsers add to
what changes something.  Plain ASGI, since a wrapper of responses would delay a stream of events.
"""

from __future__ import annotations

import contextlib
import errno
import hmac
import secrets
import shutil
import socket
from collections.abc import Awaitable, Callable, MutableMapping, Sequence
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl, urlencode, urlsplit

import uvicorn
from starlette.datastructures import Headers
from starlette.requests import cookie_parser
from starlette.responses import PlainTextResponse, RedirectResponse, Response

from demi.core.errors import UsageError
from demi.dashboard.application import Site, create
from demi.dashboard.hunts import Asker, Hunts, Watched
from demi.engine.status import FOLDER
from demi.store.database import make_folder


def listen(host: str, port: int) -> socket.socket:
    """Raises UsageError where nobody can listen there."""
    try:
        family = socket.AF_INET6 if ":" in host else socket.AF_INET
        return socket.create_server((host, port), family=family)
    except (OSError, OverflowError) as error:
        used = getattr(error, "errno", None) == errno.EADDRINUSE
        raise UsageError(
            f"port {port} is in use" if used else f"cannot listen: {error}",
            where=f"{host}:{port}",
            remedy="--port 0 takes a free one",
        ) from None


def serve(
    root: Path,
    store: Path,
    traces: Path,
    names: Sequence[str],
    at: socket.socket,
    ready: Callable[[str], None],
) -> None:
    """Serve until Ctrl-C.  names: of known targets.  ready: gets the address to open."""
    host, port = at.getsockname()[:2]
    token = "" if host in LOOPBACK else secrets.token_urlsafe(16)
    live = make_folder(store) / FOLDER
    live.mkdir(exist_ok=True)
    hunts, asker = Hunts(root, names), Asker(root)
    site = Site(root, store, traces, hunts, Watched(store), asker, token)
    config = uvicorn.Config(
        Guard(create(site), token), log_level="critical", access_log=False, lifespan="off",
        timeout_graceful_shutdown=2,
    )  # fmt: skip
    server = uvicorn.Server(config)
    site.closing = lambda: server.should_exit
    shown = socket.gethostname() if host in ("0.0.0.0", "::") else host
    shown = f"[{shown}]" if ":" in shown else shown
    ready(f"http://{shown}:{port}/" + (f"?token={token}" if token else ""))
    try:
        with contextlib.suppress(KeyboardInterrupt):
            server.run(sockets=[at])
    finally:
        hunts.close()
        asker.close()
        shutil.rmtree(live, ignore_errors=True)


# ---- who may ask

COOKIE = "demi_token"
LOOPBACK = ("127.0.0.1", "localhost", "::1")
READING = ("GET", "HEAD")
POLICY = (
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self';"
    " frame-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'self'"
)
HEADERS = {
    "content-security-policy": POLICY,
    "referrer-policy": "same-origin",
    "x-content-type-options": "nosniff",
    "cross-origin-resource-policy": "same-origin",
}

Scope = MutableMapping[str, Any]
Receive = Callable[[], Awaitable[MutableMapping[str, Any]]]
Send = Callable[[MutableMapping[str, Any]], Awaitable[None]]
Application = Callable[[Scope, Receive, Send], Awaitable[None]]


class Guard:
    """token: "" where only this machine is served."""

    def __init__(self, inner: Application, token: str = "") -> None:
        self._inner = inner
        self._token = token

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] != "http":
            return
        refused = self._refused(scope)
        if refused is not None:
            await refused(scope, receive, send)
            return

        async def headed(message: MutableMapping[str, Any]) -> None:
            if message["type"] == "http.response.start":
                known = {name for name, _ in message["headers"]}
                more = {name.encode(): value.encode() for name, value in HEADERS.items()}
                message["headers"] = [
                    *message["headers"], *(one for one in more.items() if one[0] not in known),
                ]  # fmt: skip
            await send(message)

        await self._inner(scope, receive, headed)

    def _refused(self, scope: Scope) -> Response | None:
        """The answer to whom may not ask."""
        headers = Headers(scope=scope)
        host = headers.get("host", "")
        if not self._token and urlsplit(f"//{host}").hostname not in LOOPBACK:
            return _no(f"this server answers to {LOOPBACK[0]} only, and was asked as {host!r}")
        origin = headers.get("origin")
        if scope["method"] not in READING and origin and urlsplit(origin).netloc != host:
            return _no("another page may not change anything here")
        return self._without_token(scope, headers) if self._token else None

    def _without_token(self, scope: Scope, headers: Headers) -> Response | None:
        """None for whom the token is known; the first time it comes with the address, then as a cookie."""
        asked = parse_qsl(scope["query_string"].decode("latin-1"))
        given = dict(asked).get("token", "")
        if self._is_token(given) and scope["method"] in READING:
            rest = urlencode([one for one in asked if one[0] != "token"])
            answer = RedirectResponse(f"{scope['path']}{'?' if rest else ''}{rest}", 303)
            answer.set_cookie(COOKIE, given, httponly=True, samesite="strict")
            return answer
        if self._is_token(cookie_parser(headers.get("cookie", "")).get(COOKIE, "")):
            return None
        return _no("open the address that demi serve printed; it ends with a token")

    def _is_token(self, given: str) -> bool:
        return hmac.compare_digest(given.encode(), self._token.encode())


def _no(why: str) -> Response:
    return PlainTextResponse(f"refused: {why}\n", 403, HEADERS)
