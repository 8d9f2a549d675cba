"""An application as it is started by hand: `demi fuzz "gunicorn -w 2 shop:app" --with postgres`.

A command, its folder and its variables are all that a start by hand has, so any program that
listens is a target, whatever language it is written in.  `app.main:app` means the command that serves it,
where the project has the address of a database server; its code is not imported here, since it may connect at
once.

Not here: what it needs around it (`surroundings.py`), its world (`stacks.py`).
"""

from __future__ import annotations

import re
import sys
from collections.abc import Callable, Sequence
from functools import cache
from pathlib import Path

from demi.core.errors import TargetError
from demi.core.target import Config, Target
from demi.interpose.processes.program import split_command
from demi.webapp.multiprocess.deployment import Deployment, deployment_target, stack_of
from demi.webapp.multiprocess.environment import asked_for, detect_environment, texts_of

WITH = "with"
PORT = "8000"
_DRIVERS = re.compile(
    r"\b(psycopg2?|asyncpg|pg8000|pymysql|aiomysql|asyncmy|mysqlclient|MySQLdb|mysql\.connector|redis|valkey)\b",
    re.I,
)
_ASGI = re.compile(r"\b(FastAPI|Starlette|Litestar|Quart|Sanic|get_asgi_application)\b")
_WSGI = re.compile(r"\b(Flask|Bottle|Falcon|Pyramid|get_wsgi_application)\b")
_SERVE = """
import importlib, socketserver, sys
from wsgiref.simple_server import WSGIRequestHandler, WSGIServer
sys.path.insert(0, "")
module, _, path = sys.argv[1].partition(":")
app = importlib.import_module(module)
for name in path.split("."):
    app = getattr(app, name.removesuffix("()"))
    app = app() if name.endswith("()") else app
class Server(socketserver.ThreadingMixIn, WSGIServer):
    daemon_threads = True
class Quiet(WSGIRequestHandler):
    protocol_version = "HTTP/1.1"
    def log_message(self, *said):
        pass
server = Server(("127.0.0.1", int(sys.argv[2])), Quiet)
server.set_app(app)
server.serve_forever()
"""
"""Serves a WSGI application, MODULE:NAME, at a port, with a thread for each connection."""


def served_by(command: str, folder: Path) -> Target:
    """The target of an application that a command starts in a folder.

    Its setting `with` names servers that it needs and no file names: `postgres`, or `mysql,redis`.
    """
    words = split_command(command)
    if not words:
        raise TargetError("a command without a program", remedy='as in "gunicorn shop:app"')
    name = folder.resolve().name or "application"
    return deployment_target(name, _chosen(words, folder), folder, {WITH: ""})


def served_application(
    place: str, folder: Path, fails: bool = False, servers: Sequence[str] = ()
) -> Target | None:
    """The target of `app.main:app` where it needs a database server; None where nothing says so.

    fails: it cannot be imported as it is, perhaps for want of an address that the setting `with` gives it.
    servers: kinds of servers that it was seen to dial; they become the default of that setting.
    """
    text = texts_of(folder)
    if not (_ASGI.search(text) or _WSGI.search(text)):
        return None
    try:
        variables = list(detect_environment(folder).variables.values())
    except TargetError:
        variables = ["://"] if fails and asked_for(text) else []
    if not (servers or _DRIVERS.search(text) or any("://" in one for one in variables)):
        return None
    python = own_python(folder) or sys.executable
    name = place.partition(":")[0]
    own = folder / f"{name.replace('.', '/')}.py"
    said = own.read_text("utf-8", "replace") if own.is_file() else ""
    if _WSGI.search(said) or not (_ASGI.search(said) or _ASGI.search(text)):
        words = [python, "-c", _SERVE, place, PORT]
    else:
        factory = ["--factory"] if place.endswith("()") else []
        words = [python, "-m", "uvicorn", place.removesuffix("()"), "--port", PORT, *factory]
    return deployment_target(name, _chosen(words, folder), folder, {WITH: ",".join(servers)})


def own_python(folder: Path) -> str:
    """The interpreter of a project's own environment; "" where it has none."""
    found = (folder / name / "bin/python" for name in (".venv", "venv"))
    return next((str(one) for one in found if one.exists()), "")


def _chosen(words: Sequence[str], folder: Path) -> Callable[[Config], Deployment]:
    """The application with the servers that it names, and those of the setting `with`."""

    @cache
    def made(wanted: str) -> Deployment:
        around = detect_environment(folder, [one for one in re.split(r"[,\s]+", wanted) if one])
        return stack_of(words, folder, around.addresses, around.variables)

    return lambda config: made(str(config.get(WITH, "")))
