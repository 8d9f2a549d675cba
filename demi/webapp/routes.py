"""Derive the OpenAPI document of a Python application from the application object.

What a framework documents itself is taken as it is. The other routes get an operation whose fields are
inferred from the handler. This module also runs in the application's own interpreter, which need not have
demi's dependencies, so it imports only the standard library.
"""

from __future__ import annotations

import copy
import importlib
import json
import re
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import takewhile
from typing import Any

from demi.webapp.handler_fields import (
    RequestFields,
    application_source,
    body_schema,
    class_of_method,
    guess_schema,
    package_of,
    read_handler,
    read_view_class,
)
from demi.webapp.route_tables import Route, find_applications, framework_of, list_routes, mounted_in

HOST = "x-host"
"""In an operation: the host name to which its requests must be sent."""
SERVICE = "x-service"
"""In an operation: the Compose service that has it, if that is not the first one."""
HAS_PAGES = "x-pages"
"""In a document: the application may serve HTML forms."""
CSRF_COOKIE = "x-csrf-cookie"
"""In a document: the cookie whose value every writing request must repeat in a header."""
TEST_LOGIN = "x-test-login"
"""In a document: the path at which demi's server creates a user and logs it in."""
LEFT_OUT = "x-left-out"
"""In a document: the routes that it lacks, each with the reason."""
GUESSED = "x-guessed"
"""In the schema of a path parameter: its type follows only from its name."""
TEST_LOGIN_PATH = "/.demi/login"
MOUNTS_MAX = 50


def document_of(app: object) -> dict[str, object]:
    """Return the API document of an application, its middleware and its mounts. It may have no paths.

    What cannot be read is listed under `LEFT_OUT`; no exception leaves this function.
    """
    builder = _DocumentBuilder()
    for host, prefix, inner in _applications(app):
        try:
            builder.add(inner, prefix, host)
        except Exception as error:  # frameworks are extended in too many ways to foresee
            builder.left_out[f"{prefix}/*"] = (
                f"demi cannot read its routes ({type(error).__name__}: {error})"
            )
    _share_fields_with_updates(builder.paths)
    document = {"paths": builder.paths, LEFT_OUT: builder.left_out, **builder.extensions}
    document |= {"components": {"securitySchemes": builder.schemes}, "x-files": builder.parts}
    plain: dict[str, object] = json.loads(json.dumps(document, default=str))
    return plain


def _applications(outer: object) -> Iterator[tuple[str, str, object]]:
    """Yield the host, path and object of every framework application that is reached from `outer`."""
    pending = [("", "", outer)]
    for host, base, wrapper in pending:
        for prefix, app in find_applications(wrapper):
            yield host, base + prefix, app
            for inner_host, mount, inner in mounted_in(app) if len(pending) < MOUNTS_MAX else ():
                pending.append((inner_host or host, base + prefix + mount, inner))


@dataclass(slots=True)
class _DocumentBuilder:
    """Collects the paths and components of all mounted applications into one OpenAPI document."""

    paths: dict[str, dict[str, Any]] = field(default_factory=dict)
    parts: dict[str, Any] = field(default_factory=dict)
    """The components of each merged document, kept apart because their names may clash."""
    schemes: dict[str, Any] = field(default_factory=dict)
    extensions: dict[str, object] = field(default_factory=dict)
    left_out: dict[str, str] = field(default_factory=dict)
    source: str = ""

    def add(self, app: object, prefix: str, host: str) -> None:
        """Add an application's documented operations, and infer those of its undocumented routes."""
        for document in _own_documents(app):
            self._merge(document, prefix, host)
        self.extensions |= _extensions(app)
        for route in list_routes(app):
            if route.left_out:
                self.left_out[prefix + route.path] = route.left_out
            elif route.method not in self.paths.get(prefix + route.path, ()):
                self._add_operation(
                    prefix + route.path, route.method, self._infer(route, prefix), host
                )

    def _add_operation(
        self, path: str, method: str, operation: Mapping[str, object], host: str
    ) -> None:
        """Add an operation unless the path already has one for this method."""
        self.paths.setdefault(path, {}).setdefault(
            method, {**operation, **({HOST: host} if host else {})}
        )

    def _merge(self, document: Mapping[str, object], prefix: str, host: str) -> None:
        """Add the operations of an OpenAPI document under a path prefix, keeping its components separate."""
        key = str(len(self.parts))
        text = json.dumps(document, default=str).replace('"#/components/', f'"#/x-files/{key}/')
        moved = json.loads(text)
        self.parts[key] = moved.get("components") or {}
        self.schemes |= self.parts[key].get("securitySchemes") or {}
        for path, item in moved.get("paths", {}).items():
            for method, operation in item.items():
                if isinstance(operation, dict):
                    inherited = {"security": moved.get("security") or []}
                    self._add_operation(prefix + path, method, {**inherited, **operation}, host)

    def _infer(self, route: Route, prefix: str) -> dict[str, object]:
        """Return an OpenAPI operation for a route, inferred from the source code of its handler."""
        self.source = self.source or application_source(route.view_class or route.handler)
        found = RequestFields(self.source, package_of(route.view_class or route.handler))
        found.handler_class = route.view_class or class_of_method(route.handler)
        found.query |= {name: guess_schema(name) for name in route.query}
        with suppress(Exception):  # the fields read so far are better than no operation
            if route.method != "get":
                read_view_class(route.view_class, route.view_options, found)
            read_handler(route.handler, found, (), 0)
        names = re.findall(r"\{(\w+)", prefix + route.path)
        schemas = {name: {**guess_schema(name), GUESSED: True} for name in names} | {
            **route.schemas
        }
        parameters: list[dict[str, object]] = [
            {"name": name, "in": "path", "schema": schemas[name]} for name in names
        ]
        parameters += [
            {"name": name, "in": "query", "required": True, "schema": schema}
            for name, schema in found.query.items()
        ]
        operation: dict[str, object] = {"parameters": parameters}
        if route.method not in ("get", "delete") and (found.body or found.has_body):
            media_type = "application/json"
            if found.has_files:
                media_type = "multipart/form-data"
            elif found.is_form:
                media_type = "application/x-www-form-urlencoded"
            operation["requestBody"] = {"content": {media_type: {"schema": body_schema(found)}}}
        return operation


def _own_documents(app: Any) -> Iterator[Mapping[str, object]]:
    """Yield the OpenAPI documents that a FastAPI or Litestar application generates for itself."""
    if framework_of(app) == "litestar.Litestar":
        yield app.openapi_schema.to_schema()
    elif callable(getattr(app, "openapi", None)):
        yield app.openapi()
        if hidden := list(_hidden_routes(app.routes)):
            get_openapi = importlib.import_module("fastapi.openapi.utils").get_openapi
            with suppress(Exception):  # a route may be hidden because it has no schema
                yield get_openapi(title="hidden", version="1", routes=hidden)


def _hidden_routes(routes: Iterable[Any]) -> Iterator[object]:
    """Yield copies of the FastAPI routes that are left out of the application's OpenAPI document."""
    for route in routes:
        is_hidden = hasattr(route, "dependant") and not getattr(route, "include_in_schema", True)
        # FastAPI serves its documentation by hidden routes of its own.
        if is_hidden and getattr(route.endpoint, "__module__", "") != "fastapi.applications":
            shown = copy.copy(route)
            shown.include_in_schema = True
            yield shown


def _extensions(app: object) -> dict[str, object]:
    """Return the `x-` entries that describe the framework: HTML templates, CSRF cookie and test login."""
    framework = framework_of(app)
    if framework == "tornado.Application":
        settings = vars(app)["settings"]
        cookie = settings.get("xsrf_cookie_name", "_xsrf")
        pages = {HAS_PAGES: True} if settings.get("template_path") else {}
        return {**pages, CSRF_COOKIE: cookie} if settings.get("xsrf_cookies") else {**pages}
    if framework != "django.BaseHandler":
        templates = (
            getattr(app, "jinja_env", None) if framework.startswith(("flask", "quart")) else None
        )
        return {HAS_PAGES: True} if templates is not None and templates.list_templates() else {}
    settings = importlib.import_module("django.conf").settings
    found: dict[str, object] = {HAS_PAGES: True} if settings.TEMPLATES else {}
    if any("csrf" in name.lower() for name in settings.MIDDLEWARE or ()):
        found[CSRF_COOKIE] = settings.CSRF_COOKIE_NAME
    if importlib.import_module("django.apps").apps.is_installed("django.contrib.auth"):
        found[TEST_LOGIN] = TEST_LOGIN_PATH
    return found


def framework_facts(document: Mapping[str, object]) -> dict[str, object]:
    """Return the framework's `x-` entries of an inferred document, which also apply to a user-given one."""
    return {key: document[key] for key in (CSRF_COOKIE, TEST_LOGIN) if key in document}


def web_sockets(routes: Any, base: str = "") -> list[str]:
    """Return the paths at which a Starlette or FastAPI application accepts WebSockets."""
    found = []
    for route in routes:
        path = base + getattr(route, "path", "")
        found += web_sockets(getattr(route, "routes", None) or (), path)
        found += [path] if "WebSocket" in type(route).__name__ else []
    return found


def not_tried(sockets: Iterable[str]) -> list[str]:
    """Return the note that names the WebSocket paths, which no client opens."""
    names = ", ".join(dict.fromkeys(sockets))
    return [f"WebSockets are not tried: {names}"[:300]] if names else []


def _share_fields_with_updates(paths: Mapping[str, Any]) -> None:
    """Give each update operation with no known fields, as in `{**item, **body}`, those of the
    nearest POST.
    """
    updates = [
        (path, item[method])
        for path, item in paths.items()
        for method in ("put", "patch")
        if method in item and _inferred_fields(item[method]) == {}
    ]
    posts = [path for path, item in paths.items() if _inferred_fields(item.get("post", {}))]
    for path, update in updates:
        nearest = max(posts, key=partial(_count_shared_segments, path), default="")
        if nearest and _count_shared_segments(path, nearest):
            update["requestBody"] = paths[nearest]["post"]["requestBody"]


def _count_shared_segments(first: str, second: str) -> int:
    """Count the leading segments that two URL paths have in common."""
    pairs = zip(first.strip("/").split("/"), second.strip("/").split("/"), strict=False)
    return len(list(takewhile(lambda pair: pair[0] == pair[1], pairs)))


def _inferred_fields(operation: Mapping[str, Any]) -> Any:
    """Return the fields of an inferred body, or None for a documented operation or one without a body."""
    content = (
        {} if "responses" in operation else operation.get("requestBody", {}).get("content", {})
    )
    return next((media["schema"]["properties"] for media in content.values()), None)
