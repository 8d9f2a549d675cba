"""Serve a Python application in a process of its own, whatever server its project uses.

`command.py` starts this module in the application's interpreter, so it imports only the standard library.
"""

from __future__ import annotations

import asyncio
import importlib
import importlib.util
import inspect
import json
import socketserver
import sys
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any
from wsgiref.simple_server import WSGIRequestHandler, WSGIServer

from demi.webapp.loading import (
    evaluate_name,
    interface_of,
    is_sql_hook,
    prepare_for_serving,
    run_python_hook,
    run_sqlite_hook,
)
from demi.webapp.routes import document_of

DOCUMENT_PATH = "/.demi/openapi.json"
"""Where this server offers the document that it derives from the application's routes."""
SQLITE_HEADER = b"SQLite format 3\0"


def load(place: str) -> Any:
    """Import the application at `module:name`."""
    sys.path[:0] = ["", *(["src"] if Path("src").is_dir() else [])]
    module, _, name = place.partition(":")
    app = evaluate_name(importlib.import_module(module), name)
    return asyncio.run(app) if inspect.iscoroutine(app) else app


def print_document(place: str) -> None:
    """Print the API document of an application that another server runs."""
    sys.stdout.write(json.dumps(document_of(load(place))) + "\n")


def serve(place: str, port: str, *hooks: str) -> None:
    """Serve an application on a local port, after running the user's set-up hooks."""
    app = load(place)
    interface, served = interface_of(app), prepare_for_serving(app)

    def set_up() -> None:
        """Run the user's set-up hooks: SQL files and Python code."""
        for hook in hooks:
            if is_sql_hook(hook):
                run_sqlite_hook(Path(hook).read_text("utf-8-sig"), find_sqlite_files(Path()))
            else:
                run_python_hook(hook, app)

    def document() -> bytes:
        """Return the application's API document as JSON bytes."""
        return json.dumps(document_of(app)).encode()

    if interface == "aiohttp":
        set_up()
        _serve_aiohttp(app, int(port), document)
    elif interface == "tornado":
        set_up()
        _serve_tornado(app, int(port), document)
    elif interface_of(served) == "asgi":
        _serve_asgi(served, int(port), document, set_up if hooks else None)
    elif interface:
        set_up()
        _serve_wsgi(served, int(port), document)
    else:
        sys.exit(
            f"{place} is not a WSGI, ASGI, aiohttp or Tornado application; give the command that serves it"
        )


def find_sqlite_files(folder: Path) -> list[str]:
    """Return the SQLite databases in the top three levels of a folder, the largest first."""
    suffixes = (".db", ".sqlite", ".sqlite3", ".db3")
    paths = [
        path
        for pattern in ("*", "*/*", "*/*/*")
        for path in folder.glob(pattern)
        if path.suffix in suffixes
    ]
    files = sorted(
        (path for path in paths if path.is_file()), key=lambda path: (-path.stat().st_size, path)
    )
    return [str(path) for path in files if _begins_with(path, SQLITE_HEADER)]


def _begins_with(path: Path, header: bytes) -> bool:
    """Return whether a file begins with these bytes."""
    with path.open("rb") as file:
        return file.read(len(header)) == header


class _ThreadingServer(socketserver.ThreadingMixIn, WSGIServer):
    """A WSGI server that handles each request in its own thread."""

    daemon_threads = True


class _QuietHandler(WSGIRequestHandler):
    """An HTTP/1.1 request handler that logs nothing."""

    protocol_version = "HTTP/1.1"

    def log_message(self, format: str, *args: object) -> None:
        """Log nothing, because requests are already events of the trace."""


def _serve_wsgi(app: Any, port: int, document: Callable[[], bytes]) -> None:
    """Serve a WSGI application on a local port, with its API document at `DOCUMENT_PATH`."""

    def with_document(environ: Any, start_response: Any) -> Any:
        """Answer requests for the API document, and pass all others to the application."""
        if environ["PATH_INFO"] != DOCUMENT_PATH:
            return app(environ, start_response)
        start_response("200 OK", [("content-type", "application/json")])
        return [document()]

    server = _ThreadingServer(("127.0.0.1", port), _QuietHandler)
    server.set_app(with_document)
    server.serve_forever()


def _serve_aiohttp(app: Any, port: int, document: Callable[[], bytes]) -> None:
    """Serve an aiohttp application on a local port, with its API document at `DOCUMENT_PATH`."""
    web = importlib.import_module("aiohttp.web")

    async def with_document(request: Any, handler: Any) -> Any:
        """Answer requests for the API document, and pass all others to the application."""
        if request.path == DOCUMENT_PATH:
            return web.Response(body=document(), content_type="application/json")
        return await handler(request)

    app.middlewares.insert(0, web.middleware(with_document))
    web.run_app(app, host="127.0.0.1", port=port)


def _serve_tornado(app: Any, port: int, document: Callable[[], bytes]) -> None:
    """Serve a Tornado application on a local port, with its API document at `DOCUMENT_PATH`."""
    web, routing = map(importlib.import_module, ("tornado.web", "tornado.routing"))
    handler = type("Document", (web.RequestHandler,), {"get": lambda self: self.write(document())})
    documenting = web.Application([(DOCUMENT_PATH, handler)])
    router = routing.RuleRouter([(DOCUMENT_PATH, documenting), (routing.AnyMatches(), app)])
    # The application may already have used this loop while it was imported.
    loop = importlib.import_module("tornado.ioloop").IOLoop.current()
    importlib.import_module("tornado.httpserver").HTTPServer(router).listen(port, "127.0.0.1")
    loop.start()


def _serve_asgi(
    app: Any, port: int, document: Callable[[], bytes], set_up: Callable[[], None] | None
) -> None:
    """Serve an ASGI application with uvicorn or hypercorn, with its API document at `DOCUMENT_PATH`."""

    async def with_document(scope: Any, receive: Any, send: Any) -> None:
        """Answer requests for the API document, and pass all others to the application."""

        async def send_after_set_up(message: Any) -> None:
            """Run the set-up hooks before reporting that the application's startup is complete."""
            if set_up is not None and message["type"] == "lifespan.startup.complete":
                await asyncio.to_thread(set_up)  # only now may its tables exist
            await send(message)

        if scope.get("path") == DOCUMENT_PATH:
            await send({"type": "http.response.start", "status": 200, "headers": []})
            await send({"type": "http.response.body", "body": document()})
        else:
            await app(scope, receive, send_after_set_up if scope["type"] == "lifespan" else send)

    if importlib.util.find_spec("uvicorn"):
        lifespan = "auto" if set_up is None else "on"  # `auto` would ignore a failed set-up
        importlib.import_module("uvicorn").run(with_document, port=port, lifespan=lifespan)
    elif importlib.util.find_spec("hypercorn"):
        config = importlib.import_module("hypercorn.config").Config.from_mapping(
            bind=[f"127.0.0.1:{port}"]
        )
        asyncio.run(importlib.import_module("hypercorn.asyncio").serve(with_document, config))
    else:
        sys.exit(
            "no ASGI server was found: install uvicorn, or give the command that serves the application"
        )


def main(arguments: Sequence[str]) -> None:
    """Run `serve PLACE PORT [HOOK...]` or `document PLACE`."""
    action, *rest = arguments
    del sys.argv[1:]  # some applications parse it when they are imported
    if action == "serve":
        serve(*rest)
    else:
        print_document(*rest)
