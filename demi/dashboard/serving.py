"""Run the dashboard's server, and decide who may send requests to it.

The socket is opened first, so that a port in use gives a clear error. Any web page that the user
visits can reach a loopback server, so the client's address proves nothing. A foreign page is
recognized by the `Host` that it had to name (DNS rebinding) and by the `Origin` of its posts. On
other addresses a token is required. The guard is plain ASGI, because middleware that wraps
responses would delay the event stream.
"""

from __future__ import annotations

import contextlib
import errno
import hmac
import secrets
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
from demi.dashboard.hunts import Hunts, SearchMonitor
from demi.dashboard.what_if import WhatIfRunner
from demi.engine.status import watching
from demi.store.database import make_folder


def listen(host: str, port: int) -> socket.socket:
    """Open the listening socket. Raise UsageError if that fails."""
    try:
        family = socket.AF_INET6 if ":" in host else socket.AF_INET
        return socket.create_server((host, port), family=family)
    except (OSError, OverflowError) as error:
        used = getattr(error, "errno", None) == errno.EADDRINUSE
        raise UsageError(
            f"port {port} is in use" if used else f"cannot listen: {error}",
            where=f"{host}:{port}",
            remedy="use --port 0 to choose a free one",
        ) from None


def serve(
    root: Path,
    store: Path,
    traces: Path,
    names: Sequence[str],
    listener: socket.socket,
    ready: Callable[[str], None],
) -> None:
    """Serve until Ctrl-C. `names` are the known targets, and `ready` is called with the URL to open."""
    host, port = listener.getsockname()[:2]
    token = "" if host in LOOPBACK else secrets.token_urlsafe(16)
    hunts = Hunts(root, names)
    asker = WhatIfRunner(root)
    site = Site(root, store, traces, hunts, SearchMonitor(store), asker, token)
    config = uvicorn.Config(
        Guard(create(site), token),
        log_level="critical",
        access_log=False,
        lifespan="off",
        timeout_graceful_shutdown=2,
    )
    server = uvicorn.Server(config)
    site.closing = lambda: server.should_exit
    shown = socket.gethostname() if host in ("0.0.0.0", "::") else host
    shown = f"[{shown}]" if ":" in shown else shown
    with watching(make_folder(store)):
        try:
            with contextlib.suppress(KeyboardInterrupt):
                ready(f"http://{shown}:{port}/" + (f"?{PARAMETER}={token}" if token else ""))
                server.run(sockets=[listener])
        finally:
            hunts.close()
            asker.close()


PARAMETER = "enter"
"""It has the token. All output masks the value of a parameter that is named like a secret."""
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
    """Rejects requests from foreign pages. `token` is "" if only this machine is served."""

    def __init__(self, inner: Application, token: str = "") -> None:
        self._inner = inner
        self._token = token
        # A browser shares cookies among the ports of a host, so each server needs a name of its own.
        self._cookie = f"demi_token_{secrets.token_hex(4)}"

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Reject a request that is not allowed, or pass it on and add the security headers."""
        if scope["type"] != "http":
            return
        refused = self._rejection(scope)
        if refused is not None:
            await refused(scope, receive, send)
            return

        async def send_with_headers(message: MutableMapping[str, Any]) -> None:
            """Send an ASGI message, adding the security headers to a response that lacks them."""
            if message["type"] == "http.response.start":
                known = {name for name, _ in message["headers"]}
                more = {name.encode(): value.encode() for name, value in HEADERS.items()}
                message["headers"] = [
                    *message["headers"],
                    *(pair for pair in more.items() if pair[0] not in known),
                ]
            await send(message)

        await self._inner(scope, receive, send_with_headers)

    def _rejection(self, scope: Scope) -> Response | None:
        """Return the response for a request that is not allowed, or None if it is."""
        headers = Headers(scope=scope)
        host = headers.get("host", "")
        if not self._token and urlsplit(f"//{host}").hostname not in LOOPBACK:
            return _forbidden(
                f"this server serves only {LOOPBACK[0]}, but the request named {host!r}"
            )
        origin = headers.get("origin")
        if scope["method"] not in READING and origin and urlsplit(origin).netloc != host:
            return _forbidden("a page of another site may not change anything here")
        return self._check_token(scope, headers) if self._token else None

    def _check_token(self, scope: Scope, headers: Headers) -> Response | None:
        """Return None if the request has the token: first in the URL, and afterwards as a cookie."""
        query = parse_qsl(scope["query_string"].decode("latin-1"))
        given = dict(query).get(PARAMETER, "")
        if self._is_token(given) and scope["method"] in READING:
            rest = urlencode([pair for pair in query if pair[0] != PARAMETER])
            answer = RedirectResponse(f"{scope['path']}{'?' if rest else ''}{rest}", 303)
            answer.set_cookie(self._cookie, given, httponly=True, samesite="strict")
            return answer
        if self._is_token(cookie_parser(headers.get("cookie", "")).get(self._cookie, "")):
            return None
        return _forbidden("open the address that demi serve printed; it ends with a token")

    def _is_token(self, given: str) -> bool:
        """Compare a given token with the server's, in constant time."""
        return hmac.compare_digest(given.encode(), self._token.encode())


def _forbidden(why: str) -> Response:
    """Return a 403 response with the reason."""
    return PlainTextResponse(f"refused: {why}\n", 403, HEADERS)
