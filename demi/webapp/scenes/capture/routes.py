"""Name the operation of a request, so that `/items/1` and `/items/2` count as the same."""

from __future__ import annotations

import re
import sys
from collections.abc import Mapping
from contextlib import suppress

_IDENTIFIER = re.compile(r"/[^/]*(\d{3}|@)[^/]*|/\d+(?=/|$)")


class RouteNames:
    """Asks Django and Flask for their routes, and learns those of ASGI frameworks from earlier requests."""

    def __init__(self) -> None:
        self._learned: dict[str, re.Pattern[str]] = {}
        self._latest_app: object = None

    def name(self, method: str, path: str, app: object) -> str:
        """Return the method and route of a request. Without a route, ids in the path are masked."""
        matching = [
            name for name, pattern in self._learned.items() if pattern.fullmatch(f"{method} {path}")
        ]
        if matching:
            return min(matching, key=lambda name: name.count("{"))
        with suppress(Exception):  # The path has no route, or the application is of another kind.
            if hasattr(app, "url_map"):
                route = app.url_map.bind("").match(path, method, return_rule=True)[0].rule[1:]
            else:
                route = sys.modules["django.urls"].resolve(path).route
            route = re.sub(r"\(\?P<(\w+)>(?:[^()]|\([^()]*\))*\)", r"<\1>", route)
            return f"{method} /" + re.sub(r"[\\^$?]|(?<=<)\w+:", "", route)
        return f"{method} {_IDENTIFIER.sub('/{id}', path)}"

    def learn(self, method: str, path: str, parameters: Mapping[str, object]) -> str:
        """Return the operation of a request, given the path parameters that its router has found."""
        for name, value in reversed(list(parameters.items())):
            found = list(re.finditer(f"(?<=/){re.escape(str(value))}(?![\\w-])", path))
            if found:
                path = f"{path[: found[-1].start()]}{{{name}}}{path[found[-1].end() :]}"
        return self._add(f"{method} {path}")

    def read_table(self, app: object) -> None:
        """Learn all routes of an application whose framework `route_tables.py` knows."""
        from demi.webapp.route_tables import framework_of, list_routes

        if framework_of(app) and app is not self._latest_app:
            self._latest_app = app
            with suppress(
                Exception
            ):  # The test must go on, and its paths then name the operations.
                for route in list_routes(app):
                    self._add(f"{route.method.upper()} {route.path}")

    def _add(self, operation: str) -> str:
        """Remember an operation whose parameters are in braces, and return it."""
        self._learned[operation] = re.compile(
            "[^/]+".join(map(re.escape, re.split(r"\{\w+\}", operation)))
        )
        return operation
