"""List the routes of the Python web frameworks, and find an application inside its middleware.

Like `routes.py`, this module runs in the application's interpreter and imports only the standard library.
"""

from __future__ import annotations

import importlib
import inspect
import re
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from types import FunctionType, MethodType, ModuleType
from typing import Any

from demi.webapp.handler_fields import closure_values, source_of

METHODS = ("get", "post", "put", "patch", "delete")
WRAPPERS_MAX = 200
"""Objects that are searched for the application behind its middleware."""
UNREADABLE = "its pattern has no names"
INTEGER = {"type": "integer"}
UUID = {"type": "string", "format": "uuid"}
_CONVERTERS = {"int": INTEGER, "uuid": UUID}
_ANGLED = re.compile(r"<(?:(\w*)[^:<>]*:)?(\w+)>")
_ANY = re.compile(r"<any\(([^()]*)\):(\w+)>")
_GROUP = re.compile(r"\((?:\?P<(\w+)>|(?!\?))((?:[^()]|\(\?:[^()]*\))*)\)")
_BRACED = re.compile(r"\{(\w+)(?::((?:[^{}]|\{[^{}]*\})*))?\}")


@dataclass(frozen=True, slots=True)
class Route:
    """One method of one path, with `{name}` for its parameters."""

    path: str
    method: str
    handler: object
    schemas: Mapping[str, Mapping[str, object]] = field(default_factory=dict)
    """Of the path parameters whose type the framework knows."""
    view_class: object = None
    view_options: Mapping[str, object] = field(default_factory=dict)
    host: str = ""
    left_out: str = ""
    """Why no request is sent to it."""
    query: Sequence[str] = ()
    """The query parameters that the framework passes to the handler as arguments."""


@dataclass(frozen=True, slots=True)
class WerkzeugRoutes:
    """The `Map` of an application without a framework, and the object or function that dispatches by it."""

    rules: Any
    dispatcher: object


def framework_of(app: object) -> str:
    """Return the framework whose application this is, or "". No attribute of `app` is read.

    A project may bring its own copy of a framework, in a module such as `shop.vendor.bottle`.
    """
    if type(app) is WerkzeugRoutes:
        return "werkzeug"
    names = _class_names(app)
    return next((name for name in _READERS if name in names), "")


def _class_names(value: object) -> set[str]:
    """Return `package.Class` for each base class of a value and each word in the name of its module."""
    return {
        f"{word}.{base.__name__}"
        for base in type(value).__mro__
        for word in re.split(r"[._]", str(base.__module__))
    }


def find_applications(outer: object) -> Iterator[tuple[str, Any]]:
    """Yield the framework applications that `outer` is or wraps, each after its mount path."""
    pending = [("", outer)]
    seen = {id(outer)}
    for prefix, candidate in pending:
        if framework_of(candidate):
            yield prefix, candidate
            continue
        for rules in _werkzeug_maps(candidate):
            if id(rules) not in seen:
                seen.add(id(rules))
                yield prefix, WerkzeugRoutes(rules, candidate)
        for mount, inner in _wrapped_by(candidate):
            if id(inner) not in seen and len(pending) < WRAPPERS_MAX:
                seen.add(id(inner))
                pending.append((prefix + mount, inner))


def _werkzeug_maps(holder: object) -> Iterator[object]:
    """Yield the routing tables of Werkzeug that an object holds, or that its class or its methods name."""
    if "werkzeug.routing" not in sys.modules:
        return
    members = [member for base in type(holder).__mro__[:-1] for member in vars(base).values()]
    methods = [member for member in members if type(member) is FunctionType]
    named = [value for method in methods for value in _held_by(method)]
    map_class = sys.modules["werkzeug.routing"].Map
    yield from (
        value
        for value in (*_held_by(holder), *members, *named)
        if issubclass(type(value), map_class)
    )


def _held_by(wrapper: object) -> list[object]:
    """Return the attributes of an object, or the variables that a function uses.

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
    return values


def _wrapped_by(wrapper: object) -> Iterator[tuple[str, object]]:
    """Yield the objects that a wrapper or middleware holds, each after its mount path."""
    for value in _held_by(wrapper):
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
    elif framework_of(app) == "cherrypy.Tree":
        yield from (("", prefix, inner) for prefix, inner in app.apps.items())
    elif framework_of(app) == "web.application":
        yield from (("", prefix, inner) for prefix, inner in app.mapping if framework_of(inner))


def _convert_angle_parameters(rule: str) -> tuple[str, dict[str, Mapping[str, object]]]:
    """Convert a route's path with parameters like `<int:id>` to OpenAPI's form, with their schemas."""
    known = {name: _CONVERTERS[kind] for kind, name in _ANGLED.findall(rule) if kind in _CONVERTERS}
    choices = {
        name: {"enum": re.findall(r"[^\s,'\"]+", words)} for words, name in _ANY.findall(rule)
    }
    return _ANGLED.sub(r"{\2}", rule), {**known, **choices}


def _convert_brace_parameters(rule: str) -> tuple[str, dict[str, Mapping[str, object]]]:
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
        path, schemas = _convert_angle_parameters(rule.rule)
        owner = getattr(view, "view_class", None)
        for method in sorted(map(str.lower, rule.methods or ("GET",))):
            yield Route(path, method, getattr(owner, method, view), schemas, owner)


def _werkzeug(app: WerkzeugRoutes) -> Iterator[Route]:
    """Yield the routes of an application that dispatches by a `Map` of Werkzeug."""
    for rule in app.rules.iter_rules():
        if rule.build_only or rule.redirect_to is not None:
            continue
        path, schemas = _convert_angle_parameters(rule.rule)
        handler = _find_endpoint(rule.endpoint, app.dispatcher)
        if inspect.isclass(handler):
            yield from _class_routes(path, handler, schemas)
            continue
        methods = sorted(rule.methods) if rule.methods else _guess_methods(handler)
        yield from (Route(path, method.lower(), handler, schemas) for method in methods)


def _find_endpoint(endpoint: object, dispatcher: object) -> object:
    """Return the handler for the endpoint of a Werkzeug rule, or None if it is not found.

    The application decides what a name means. Usually it is a key in a dictionary of views, or names a
    method of the dispatcher or a function in a module, perhaps with a prefix such as `on_`.
    """
    if not isinstance(endpoint, str):
        return endpoint
    defining = dispatcher if type(dispatcher) is FunctionType else type(dispatcher)
    module = sys.modules.get(defining.__module__)
    held = [*_held_by(dispatcher), *(vars(module).values() if module else ())]
    candidates = [table.get(endpoint) for table in held if type(table) is dict]
    names = (f"on_{endpoint}", f"handle_{endpoint}", f"{endpoint}_view", endpoint)
    candidates += [getattr(dispatcher, name) for name in names if hasattr(type(dispatcher), name)]
    modules = [value for value in (module, *held) if type(value) is ModuleType]
    package = defining.__module__.partition(".")[0]
    modules.sort(key=lambda other: other.__name__.partition(".")[0] != package)
    candidates += [vars(other).get(name) for other in modules for name in names]
    return next(
        (found for found in candidates if type(found) in (FunctionType, MethodType, type)), None
    )


def _regex_routes(pattern: str, method: str, handler: Any, owner: object) -> Iterator[Route]:
    """Yield the route for a regular expression whose groups are passed to a method of the class `owner`.

    There is none if the method cannot take them, as when it is inherited from a common base class.
    """
    try:
        inspect.signature(handler).bind_partial(owner, *range(re.compile(pattern).groups))
    except TypeError:
        return
    arguments = iter(_argument_names(handler)[1:])
    schemas: dict[str, Mapping[str, object]] = {}

    def name_group(group: re.Match[str]) -> str:
        """Return the path parameter for a group, and note its type."""
        name = group[1] or next(arguments, f"part{len(schemas) + 1}")
        is_number = re.fullmatch(r"(\\d|\[0-9\])[+*]", group[2])
        schemas[name] = INTEGER if is_number else {"type": "string", "pattern": f"^(?:{group[2]})$"}
        return f"{{{name}}}"

    rule = re.sub(r"\(\?:[^()]*\)\?|\\Z|[\^$]|(?<=/)\?", "", _GROUP.sub(name_group, pattern))
    is_plain = not re.search(r"(?<!\\)[()\[\]*+?|]", rule)
    path = rule.replace("\\", "")
    yield Route(path, method, handler, schemas, owner, left_out="" if is_plain else UNREADABLE)


def _argument_names(function: Any, only_required: bool = False) -> list[str]:
    """Return the names of a function's parameters, without `*args` and `**kwargs`."""
    return [
        name
        for name, parameter in inspect.signature(function).parameters.items()
        if parameter.kind not in (parameter.VAR_POSITIONAL, parameter.VAR_KEYWORD)
        if not only_required or parameter.default is parameter.empty
    ]


def _tornado(router: Any) -> Iterator[Route]:
    """Yield the routes of a Tornado application, or of a router in it."""
    for rule in getattr(router, "default_router", router).rules:
        if hasattr(rule.target, "rules"):
            yield from _tornado(rule.target)
        elif inspect.isclass(rule.target) and hasattr(rule.matcher, "regex"):
            for method in METHODS:
                handler = getattr(rule.target, method, None)
                # Tornado's own methods answer 405, serve files, redirect or open a WebSocket.
                if handler is not None and not handler.__module__.startswith("tornado."):
                    yield from _regex_routes(
                        rule.matcher.regex.pattern, method, handler, rule.target
                    )


def _web_py(app: Any) -> Iterator[Route]:
    """Yield the routes of a web.py application."""
    for pattern, target in app.mapping:
        owner = target
        if isinstance(owner, str) and re.fullmatch(r"[\w.]+", owner):
            module, _, name = owner.rpartition(".")
            owner = (vars(importlib.import_module(module)) if module else app.fvars).get(name)
        for method in METHODS if inspect.isclass(owner) else ():
            if hasattr(owner, method.upper()):
                yield from _regex_routes(pattern, method, getattr(owner, method.upper()), owner)


def _cherrypy(app: Any) -> Iterator[Route]:
    """Yield the routes of a CherryPy application, which are the exposed members of a tree of objects."""
    pending = [("", app.root)]
    seen = {id(app.root)}
    for path, node in pending:
        members = {name: inspect.getattr_static(node, name, None) for name in dir(node)}
        for name, member in members.items():
            if type(member) is FunctionType:
                yield from _cherrypy_method(path, node, name)
            elif _is_cherrypy_node(name, member) and id(member) not in seen:
                seen.add(id(member))
                pending.append((f"{path}/{name}", member))


def _is_cherrypy_node(name: str, member: object) -> bool:
    """Return whether a member of an object has exposed members of its own, or is exposed itself."""
    if name.startswith("_") or issubclass(type(member), type | ModuleType):
        return False
    below = [inspect.getattr_static(member, inner, None) for inner in object.__dir__(member)]
    return any(
        inspect.getattr_static(value, "exposed", False) is True for value in (member, *below)
    )


def _cherrypy_method(path: str, node: object, name: str) -> Iterator[Route]:
    """Yield the routes of one method of an object in the tree of a CherryPy application."""
    handler = getattr(node, name)
    if name.isupper() and getattr(node, "exposed", False):  # for the `MethodDispatcher`
        methods = [name.lower()]
        path = path or "/"
    elif getattr(handler, "exposed", False) and name != "default":
        is_page = name == "index" and not _argument_names(handler)
        methods = ["get"] if is_page else ["get", "post"]  # it accepts every method
        path += "/" if name == "index" else f"/{name}"
    else:
        return
    for method in methods:
        query = _argument_names(handler, only_required=method == "get")
        yield Route(path, method, handler, view_class=type(node), query=query)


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
        path, schemas = _convert_brace_parameters(getattr(route, "path", ""))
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
        path, schemas = _convert_angle_parameters(_type_first(route.rule))
        yield Route(path, route.method.lower(), route.callback, schemas)


def _type_first(rule: str) -> str:
    """Convert the parameters of a path from `<id:int>`, or the older `:id`, to `<int:id>`."""
    return re.sub(r"(?<=/):(\w+)", r"<\1>", re.sub(r"<(\w+):(\w*)[^<>]*>", r"<\2:\1>", rule))


def _falcon(app: Any) -> Iterator[Route]:
    """Yield the routes of a Falcon application."""
    for info in importlib.import_module("falcon.inspect").inspect_routes(app):
        path, schemas = _convert_brace_parameters(info.path)
        responders = app._router.find(_BRACED.sub("1", info.path))
        for method in (entry.method for entry in info.methods if not entry.internal):
            yield Route(path, method.lower(), responders and responders[1][method], schemas)


def _sanic(app: Any) -> Iterator[Route]:
    """Yield the routes of a Sanic application."""
    for route in app.router.routes:
        path, schemas = _convert_angle_parameters(_type_first("/" + route.raw_path.lstrip("/")))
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
        path, schemas = _convert_brace_parameters("/" + route["pattern"].lstrip("/"))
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
        path, schemas = _convert_angle_parameters(rule)
        if getattr(entry, "app_name", "") == "admin":
            yield Route(path + "*", "post", None, left_out="Django's admin site")
        elif hasattr(entry, "url_patterns"):
            yield from _django_patterns(entry.url_patterns, rule)
        elif re.search(r"[()\[\]*+]", path):
            yield Route(path, "get", None, left_out=UNREADABLE)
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
    actions = getattr(view, "actions", None)
    options = getattr(view, "initkwargs", None) or {}
    for method in METHODS:
        handler = getattr(owner, actions.get(method, "") if actions else method, None)
        # Django's form views accept PUT as another name for POST.
        is_alias = method in ("put", "delete") and getattr(handler, "__module__", "").startswith(
            "django."
        )
        if handler is not None and method in owner.http_method_names and not is_alias:
            yield Route(path, method, handler, schemas, owner, options)


def _guess_methods(view: object) -> list[str]:
    """Return the methods that a function view mentions, if its route names none."""
    source = source_of(view)
    named = [
        method.lower() for method in re.findall(r"[\"'](GET|POST|PUT|PATCH|DELETE)[\"']", source)
    ]
    named += (
        ["post"]
        if re.search(r"require_POST|request\.(POST|body|form|files|json)\b", source)
        else []
    )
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
    "tornado.Application": _tornado,
    "web.application": _web_py,
    "cherrypy.Application": _cherrypy,
    "cherrypy.Tree": lambda app: iter(()),  # it only mounts applications
    "werkzeug": _werkzeug,
    "litestar.Litestar": lambda app: iter(()),  # it documents its own routes
}
