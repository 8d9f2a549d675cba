"""List the routes of the Python web frameworks, and find an application inside its middleware.

Like `routes.py`, this module runs in the application's interpreter and imports only the standard library.
"""

from __future__ import annotations

import importlib
import inspect
import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import partial
from types import FunctionType, MethodType
from typing import Any

from demi.webapp.handler_fields import closure_values, source_of

METHODS = ("get", "post", "put", "patch", "delete")
WRAPPERS_MAX = 200
"""Objects that are searched for the application behind its middleware."""
INTEGER, UUID = {"type": "integer"}, {"type": "string", "format": "uuid"}
_CONVERTERS = {"int": INTEGER, "uuid": UUID}
_ANGLED = re.compile(r"<(?:(\w*)[^:<>]*:)?(\w+)>")
_BRACED = re.compile(r"\{(\w+)(?::((?:[^{}]|\{[^{}]*\})*))?\}")


@dataclass(frozen=True, slots=True)
class Route:
    """One method of one path, with `{name}` for its parameters."""

    path: str
    method: str
    handler: object
    schemas: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    """Of the path parameters whose type the framework knows."""
    view_class: object = None
    view_options: Mapping[str, object] = field(default_factory=dict)
    host: str = ""
    left_out: str = ""
    """Why no request is sent to it."""


def framework_of(app: object) -> str:
    """Return the framework whose application this is, or "". No attribute of `app` is read.

    A project may bring its own copy of a framework, in a module such as `shop.vendor.bottle`.
    """
    names = {
        f"{word}.{base.__name__}"
        for base in type(app).__mro__
        for word in re.split(r"[._]", str(base.__module__))
    }
    return next((name for name in _READERS if name in names), "")


def find_applications(outer: object) -> Iterator[tuple[str, Any]]:
    """Yield the framework applications that `outer` is or wraps, each after its mount path."""
    pending, seen = [("", outer)], {id(outer)}
    for prefix, candidate in pending:
        if framework_of(candidate):
            yield prefix, candidate
            continue
        for mount, inner in _wrapped_by(candidate):
            if id(inner) not in seen and len(pending) < WRAPPERS_MAX:
                seen.add(id(inner))
                pending.append((prefix + mount, inner))


def _wrapped_by(wrapper: object) -> Iterator[tuple[str, object]]:
    """Yield the objects that a wrapper or middleware holds, each after its mount path.

    Only types are tested, since `isinstance` and `getattr` would wake lazy proxies.
    """
    values = list(closure_values(wrapper))
    if type(wrapper) is MethodType:
        values.append(wrapper.__self__)
    elif type(wrapper) is partial:
        values += [wrapper.func, *wrapper.args]
    elif type(wrapper) is FunctionType:
        values += [wrapper.__globals__.get(name) for name in wrapper.__code__.co_names]
    try:
        values += object.__getattribute__(wrapper, "__dict__").values()
    except AttributeError:
        slots = (vars(base).get("__slots__", ()) for base in type(wrapper).__mro__)
        values += [getattr(wrapper, name, None) for names in slots for name in names]
    for value in values:
        if type(value) is dict:  # the mounts of a dispatcher, or the protocols of Django Channels
            for key, inner in value.items():
                if type(key) is str and (key == "http" or key.startswith("/")):
                    yield key.removeprefix("http").rstrip("/"), inner
        elif (callable(value) or framework_of(value)) and not issubclass(type(value), type):
            yield "", value


def list_routes(app: object) -> Iterator[Route]:
    """Yield the routes of a framework application, without those of applications mounted in it."""
    return (route for route in _READERS[framework_of(app)](app) if route.method in METHODS)


def mounted_in(app: Any) -> Iterator[tuple[str, str, object]]:
    """Yield the host, path and object of each application that is mounted in a framework application."""
    if framework_of(app) in ("starlette.Starlette", "starlette.Router"):
        for route in app.routes:
            if type(route).__name__ in ("Mount", "Host"):
                host = re.sub(r"\{\w+\}", "www", getattr(route, "host", ""))
                yield host, _BRACED.sub(r"{\1}", getattr(route, "path", "")), route.app
    elif framework_of(app) == "flask.Flask" and "wsgi_app" in vars(app):
        for prefix, inner in find_applications(app.wsgi_app):
            if prefix:
                yield "", prefix, inner


def _angled(rule: str) -> tuple[str, dict[str, Mapping[str, str]]]:
    """Convert a route's path with parameters like `<int:id>` to OpenAPI's form, with their schemas."""
    known = {name: _CONVERTERS[kind] for kind, name in _ANGLED.findall(rule) if kind in _CONVERTERS}
    return _ANGLED.sub(r"{\2}", rule), dict(known)


def _braced(rule: str) -> tuple[str, dict[str, Mapping[str, str]]]:
    """Convert a route's path with parameters like `{id:int}` to OpenAPI's form, with their schemas."""
    known = {name: _CONVERTERS[kind] for name, kind in _BRACED.findall(rule) if kind in _CONVERTERS}
    return _BRACED.sub(r"{\1}", rule), dict(known)


def _class_routes(path: str, owner: Any, schemas: Mapping[str, Any]) -> Iterator[Route]:
    """Yield a route for each HTTP method that a view class implements."""
    for method in METHODS:
        if hasattr(owner, method):
            yield Route(path, method, getattr(owner, method), schemas, owner)


def _flask(app: Any) -> Iterator[Route]:
    """Yield the routes of a Flask or Quart application."""
    for rule in app.url_map.iter_rules():
        view = app.view_functions.get(rule.endpoint)
        if view is None or rule.endpoint.rpartition(".")[2] == "static":
            continue
        path, schemas = _angled(rule.rule)
        owner = getattr(view, "view_class", None)
        for method in sorted(map(str.lower, rule.methods or ("GET",))):
            yield Route(path, method, getattr(owner, method, view), schemas, owner)


def _aiohttp(app: Any) -> Iterator[Route]:
    """Yield the routes of an aiohttp application."""
    for route in app.router.routes():
        path = route.resource.canonical if route.resource is not None else ""
        if inspect.isclass(route.handler):
            yield from _class_routes(path, route.handler, {})
        elif path:
            yield Route(path, route.method.lower(), route.handler)


def _starlette(app: Any) -> Iterator[Route]:
    """Yield the routes of a Starlette application that FastAPI's OpenAPI document does not cover."""
    for route in app.routes:
        path, schemas = _braced(getattr(route, "path", ""))
        if inspect.isclass(getattr(route, "endpoint", None)):
            yield from _class_routes(path, route.endpoint, schemas)
        elif not (
            hasattr(route, "dependant") or _is_of_fastapi(route)
        ):  # FastAPI documents its routes
            for method in sorted(getattr(route, "methods", None) or ()):
                yield Route(path, method.lower(), route.endpoint, schemas)


def _is_of_fastapi(route: object) -> bool:
    """Return whether a route is one of the documentation pages that FastAPI adds."""
    return str(getattr(getattr(route, "endpoint", None), "__module__", "")).startswith("fastapi.")


def _bottle(app: Any) -> Iterator[Route]:
    """Yield the routes of a Bottle application."""
    for route in app.routes:
        path, schemas = _angled(_type_first(route.rule))
        yield Route(path, route.method.lower(), route.callback, schemas)


def _type_first(rule: str) -> str:
    """Convert the parameters of a path from `<id:int>`, or the older `:id`, to `<int:id>`."""
    return re.sub(r"(?<=/):(\w+)", r"<\1>", re.sub(r"<(\w+):(\w*)[^<>]*>", r"<\2:\1>", rule))


def _falcon(app: Any) -> Iterator[Route]:
    """Yield the routes of a Falcon application."""
    for info in importlib.import_module("falcon.inspect").inspect_routes(app):
        path, schemas = _braced(info.path)
        responders = app._router.find(_BRACED.sub("1", info.path))
        for method in (entry.method for entry in info.methods if not entry.internal):
            yield Route(path, method.lower(), responders and responders[1][method], schemas)


def _sanic(app: Any) -> Iterator[Route]:
    """Yield the routes of a Sanic application."""
    for route in app.router.routes:
        path, schemas = _angled(_type_first("/" + route.raw_path.lstrip("/")))
        owner = getattr(route.handler, "view_class", None)
        for method in () if route.extra.static else sorted(map(str.lower, route.methods)):
            yield Route(path, method, getattr(owner, method, route.handler), schemas, owner)


def _pyramid(app: Any) -> Iterator[Route]:
    """Yield the routes of a Pyramid application."""
    introspector = app.registry.introspector
    for entry in introspector.get_category("views") or ():
        view = entry["introspectable"]
        route = introspector.get("routes", view["route_name"]) if view["route_name"] else None
        if route is None or "*" in _BRACED.sub("", route["pattern"]):
            continue
        path, schemas = _braced("/" + route["pattern"].lstrip("/"))
        methods = view["request_methods"] or route["request_methods"] or ("GET", "POST")
        handler = getattr(view["callable"], view["attr"] or "", view["callable"])
        for method in [methods] if isinstance(methods, str) else methods:
            yield Route(path, method.lower(), handler, schemas)


def _django(app: object) -> Iterator[Route]:
    """Yield the routes of a Django application."""
    return _django_patterns(importlib.import_module("django.urls").get_resolver().url_patterns, "/")


def _django_patterns(patterns: Any, base: str) -> Iterator[Route]:
    """Yield the routes of Django URL patterns below the path `base`, following includes."""
    for entry in patterns:
        text = re.sub(r"\(\?P<(\w+)>(\\d\+|\[0-9\]\+)\)", r"<int:\1>", str(entry.pattern))
        text = re.sub(r"\(\?P<(\w+)>(?:[^()]|\([^()]*\))*\)", r"<\1>", text)
        rule = base + re.sub(r"\\Z|[\^$?\\]", "", text)
        path, schemas = _angled(rule)
        if getattr(entry, "app_name", "") == "admin":
            yield Route(path + "*", "post", None, left_out="Django's admin site")
        elif hasattr(entry, "url_patterns"):
            yield from _django_patterns(entry.url_patterns, rule)
        elif re.search(r"[()\[\]*+]", path):
            yield Route(path, "get", None, left_out="its pattern has no names")
        elif "{format}" not in path:  # REST framework repeats each route with a suffix
            yield from _django_view(path, entry.callback, schemas)


def _django_view(path: str, view: Any, schemas: Mapping[str, Any]) -> Iterator[Route]:
    """Yield a route for each HTTP method that a Django view handles."""
    owner = getattr(view, "view_class", None) or getattr(view, "cls", None)
    if owner is None:
        yield from (Route(path, method, view, schemas) for method in _guess_methods(view))
        return
    if any(base.__name__ == "RedirectView" for base in owner.__mro__):
        return
    actions, options = getattr(view, "actions", None), getattr(view, "initkwargs", None) or {}
    for method in METHODS:
        handler = getattr(owner, actions.get(method, "") if actions else method, None)
        # Django's form views accept PUT as another name for POST.
        is_alias = method in ("put", "delete") and getattr(handler, "__module__", "").startswith(
            "django."
        )
        if handler is not None and method in owner.http_method_names and not is_alias:
            yield Route(path, method, handler, schemas, owner, options)


def _guess_methods(view: object) -> list[str]:
    """Return the methods that a Django function view mentions."""
    source = source_of(view)
    named = [
        method.lower() for method in re.findall(r"[\"'](GET|POST|PUT|PATCH|DELETE)[\"']", source)
    ]
    named += ["post"] if re.search(r"require_POST|request\.POST|request\.body", source) else []
    named += [] if re.search(r"require_POST|require_http_methods", source) else ["get"]
    return list(dict.fromkeys(named))


_READERS: dict[str, Callable[[Any], Iterator[Route]]] = {
    "flask.Flask": _flask,
    "quart.Quart": _flask,
    "aiohttp.Application": _aiohttp,
    "starlette.Starlette": _starlette,
    "starlette.Router": _starlette,
    "django.BaseHandler": _django,
    "bottle.Bottle": _bottle,
    "falcon.App": _falcon,
    "sanic.Sanic": _sanic,
    "pyramid.Router": _pyramid,
    "litestar.Litestar": lambda app: iter(()),  # it documents its own routes
}
