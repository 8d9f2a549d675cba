"""Get an application from its module as a server does, and run the user's set-up hooks on it.

Like `routes.py`, this module runs in the application's interpreter and imports only the standard library.
"""

from __future__ import annotations

import ast
import importlib
import inspect
import re
import runpy
import sqlite3
from collections.abc import Sequence
from contextlib import ExitStack, closing
from pathlib import Path
from types import FunctionType, ModuleType
from typing import Any

from demi.webapp.django_login import is_django, simplify_error_reports, with_test_login
from demi.webapp.route_tables import find_applications, framework_of
from demi.webapp.tornado_adapter import as_asgi

_FACTORY_NAME = re.compile(r"(create|make|get|build|init)_?\w*app\w*|\w*app\w*_factory", re.I)
_INTERFACES = {
    "aiohttp.Application": "aiohttp",
    "tornado.Application": "tornado",
    "web.application": "wsgi",
}
"""The interfaces of the applications whose signature does not tell."""
_PYTHON_HOOK = re.compile(r"\S+\.py(:\w+)?|[\w.]+:\w+")


class MissingNameError(AttributeError):
    """The module has no such attribute. `owner` is the object that lacks it."""

    def __init__(self, name: str, owner: object) -> None:
        super().__init__(f"there is no {name}", name=name, obj=owner)


def evaluate_name(module: ModuleType, expression: str) -> object:
    """Return `app`, `api.app`, or what a factory returns: `create_app`, `create_app('test')`.

    The result is a coroutine if the factory is one.
    """

    def evaluate(node: ast.expr) -> Any:
        """Evaluate a name, attribute access or call with literal arguments in the module."""
        if isinstance(node, ast.Call):
            options = {
                str(keyword.arg): ast.literal_eval(keyword.value) for keyword in node.keywords
            }
            return evaluate(node.func)(*map(ast.literal_eval, node.args), **options)
        if isinstance(node, ast.Attribute):
            owner = evaluate(node.value)
            name = node.attr
        else:
            owner = module
            name = ast.unparse(node)
        if not hasattr(owner, name):
            raise MissingNameError(name, owner)
        return getattr(owner, name)

    try:
        tree = ast.parse(expression, mode="eval").body
    except SyntaxError:
        raise MissingNameError(expression, module) from None
    found = evaluate(tree)
    return found() if _is_factory(found) else found


def _is_factory(found: object) -> bool:
    """Return whether an object is a function that can be called without arguments to make an application."""
    is_named_so = type(found) is FunctionType and _FACTORY_NAME.fullmatch(found.__name__)
    return bool(is_named_so) and not _required_parameters(found)


def list_applications(module: ModuleType) -> list[str]:
    """Return one name for each of a module's applications, or else the names of its factories."""
    values = {name: value for name, value in vars(module).items() if not name.startswith("_")}
    applications = {id(value): name for name, value in values.items() if interface_of(value)}
    return [*applications.values()] or [name for name in values if _is_factory(values[name])]


def _required_parameters(function: Any) -> list[str]:
    """Return the names of a function's positional parameters that have no default."""
    try:
        parameters = inspect.signature(function).parameters.values()
    except (TypeError, ValueError):
        return []
    named = (entry for entry in parameters if entry.kind <= entry.POSITIONAL_OR_KEYWORD)
    return [entry.name for entry in named if entry.default is entry.empty]


def interface_of(app: Any) -> str:
    """Return `asgi`, `wsgi`, `aiohttp` or `tornado`, or "" for anything that is not a web application."""
    if framework_of(app) in _INTERFACES:
        return _INTERFACES[framework_of(app)]
    if isinstance(app, type) or not callable(app):
        return ""
    names = _required_parameters(app)
    is_async = any(map(inspect.iscoroutinefunction, (app, type(app).__call__)))
    if names[:3] == ["scope", "receive", "send"]:
        return "asgi"
    if len(names) == 2 and (names[0].startswith("env") or "start" in names[1]):
        return "wsgi"
    if any(find_applications(app)) and (type(app) is not FunctionType or len(names) > 1):
        return "asgi" if is_async or len(names) == 3 else "wsgi"  # middleware with other names
    return ""


def prepare_for_serving(app: Any) -> object:
    """Return an application whose parameters have the usual names, with the test login if it is Django's."""
    interface = interface_of(app)
    if interface == "tornado":
        return as_asgi(app)
    if framework_of(app) == "web.application":
        app = app.wsgifunc()
    if interface != "aiohttp" and is_django(app):
        if interface == "asgi":  # under WSGI, each request has a thread for all of its middleware
            app = importlib.import_module("django.core.wsgi").get_wsgi_application()
        simplify_error_reports()
        return with_test_login(app)

    async def asgi(scope: Any, receive: Any, send: Any) -> None:
        """Forward an ASGI call to the application."""
        await app(scope, receive, send)

    def wsgi(environ: Any, start_response: object) -> object:
        """Forward a WSGI call to the application."""
        return app(environ, start_response)

    usual = {"asgi": asgi, "wsgi": wsgi}.get(interface)
    return (
        app if usual is None or _required_parameters(app) == _required_parameters(usual) else usual
    )


def is_shell_hook(hook: str) -> bool:
    """Return whether a `--setup` value is a shell command, and neither an SQL file nor Python code."""
    return not (is_sql_hook(hook) or _PYTHON_HOOK.fullmatch(hook))


def is_sql_hook(hook: str) -> bool:
    """Return whether a `--setup` value is an SQL file."""
    return (
        hook.lower().endswith(".sql")
        and "<" not in hook
        and (" " not in hook or Path(hook).is_file())
    )


def run_python_hook(hook: str, app: Any) -> None:
    """Run `seed.py`, `seed.py:function` or `module:function`, inside Flask's application context."""
    source, _, function = hook.partition(":")
    with ExitStack() as stack:
        for _, inner in find_applications(app):
            if framework_of(inner) == "flask.Flask":
                stack.enter_context(inner.app_context())
        if source.endswith(".py"):
            names = runpy.run_path(source, run_name="demi_setup" if function else "__main__")
        else:
            names = vars(importlib.import_module(source))
        if function and function not in names:
            raise NameError(f"{source} has no function {function}")
        if function and inspect.iscoroutine(result := names[function]()):
            importlib.import_module("asyncio").run(result)


def run_sqlite_hook(script: str, databases: Sequence[str]) -> None:
    """Run an SQL script on the first of the application's SQLite files that has the tables it names."""
    if not databases:
        raise FileNotFoundError("the application has opened no SQLite file on which to run it")
    for path in databases:
        try:
            with closing(sqlite3.connect(path)) as connection:
                connection.executescript(script)
            return
        except sqlite3.OperationalError as error:
            if "no such table" not in str(error) or path == databases[-1]:
                raise
