"""The OpenAPI document of an application that has none, from its routes and what its handlers look up.

A handler names the fields of a request where it reads them (`data["title"]`), so its source
says what a body has.  What is passed on is followed into the program's other functions, and classes of forms
and serializers say their fields themselves.  Types are guessed from names; a wrong guess shows as 4xx
answers.

Not here: requests (`requests.py`).
"""

from __future__ import annotations

import ast
import inspect
import re
import sys
import textwrap
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import partial
from itertools import takewhile
from pathlib import Path
from typing import Any, NamedTuple

from demi.core.errors import TargetError

METHODS = ("get", "post", "put", "patch", "delete")
HOST = "x-host"
"""In an operation of such a document: the name of the server to which requests have to be sent."""
DEPTH_MAX = 3  # of functions to which a body is passed on
_BODIES = {"json", "get_json", "data", "form", "POST", "values", "post", "text", "body", "loads"}
_FORMS = {"form", "POST", "post"}
_REQUEST = re.compile(r"(self\.)?\w*(request|req)(\.(state|scope))?")
_QUERIES = {"args", "query", "query_params", "GET", "rel_url"}
_WHOLE = re.compile(
    r"price|amount|balance|quantity|qty|count|stock|left|seats|capacity|value|year|age|rating|number|points"
    r"|score|size|limit|total|stars|duration|_id$|^id$"
)
_NUMBERS = {"int": "integer", "float": "number", "bool": "boolean"}
_YES_NO = re.compile(r"^(is|has)_|^(read|done|active|complete|completed|available)$")


def document_of(app: Any) -> dict[str, Any]:
    """What the application says of itself, or else what its routes say.  Raises TargetError for no routes."""
    own = getattr(app, "openapi", None)
    if callable(own):
        found: dict[str, Any] = own()
        return found
    paths: dict[str, Any] = {}
    own = ""
    for place, method, handler, kinds in _routes(app):
        own = own or _own_source(handler)
        host, slash, rest = place[1:].partition("/") if place[:1] == "@" else ("", "", place)
        path = slash + rest
        if method in METHODS:
            made = _operation(path, method, handler, kinds, own)
            paths.setdefault(path, {}).setdefault(method, {**made, HOST: host} if host else made)
    if not paths:
        raise TargetError(
            "the application has no routes that demi can read",
            remedy="give its OpenAPI document: --api openapi.json",
        )
    _borrow(paths)
    return {"paths": paths}


def web_sockets(routes: Any, base: str = "") -> list[str]:
    """The paths at which an application of Starlette, or one made of it, takes WebSockets."""
    found = []
    for one in routes:
        path = base + getattr(one, "path", "")
        found += web_sockets(getattr(one, "routes", None) or (), path)
        found += [path] if "WebSocket" in type(one).__name__ else []
    return found


def not_tried(sockets: Iterable[str]) -> list[str]:
    """What is said of WebSockets before a hunt."""
    said = ", ".join(dict.fromkeys(sockets))
    return [f"WebSockets are not tried: {said}"[:300]] if said else []


def _borrow(paths: Mapping[str, Any]) -> None:
    """A change takes any field of what is there (`{**item, **body}`): those that the nearest POST names."""
    posts = {path: _fields(one["post"]) for path, one in paths.items() if "post" in one}
    for path, methods in paths.items():
        near = max(
            (one for one in posts if posts[one]),
            key=partial(_shared, path),
            default="",
        )
        if near and _shared(path, near):
            for method in {"put", "patch"} & methods.keys():
                if _fields(methods[method]) == {}:
                    methods[method]["requestBody"] = paths[near]["post"]["requestBody"]


def _shared(one: str, other: str) -> int:
    """How many words two paths begin with alike."""
    pairs = zip(one.strip("/").split("/"), other.strip("/").split("/"), strict=False)
    return len(list(takewhile(lambda pair: pair[0] == pair[1], pairs)))


def _fields(operation: Mapping[str, Any]) -> Any:
    """Of its body; None where it has none."""
    for one in operation.get("requestBody", {}).get("content", {}).values():
        return one["schema"]["properties"]
    return None


class ViewMethod(NamedTuple):
    """A method of a view that is a class.  owner: that class, whose method may be inherited."""

    owner: Any
    function: Any


Found = tuple[str, str, Any, Mapping[str, str]]
"""Path with `{name}`, method, handler, and types of the parameters that are not texts.

It begins with `@name` where only requests to a server of that name come there."""


def _routes(app: Any) -> Iterator[Found]:
    package = type(app).__module__.partition(".")[0]
    if hasattr(app, "url_map"):
        return _of_flask(app)
    if package == "aiohttp":
        return _of_aiohttp(app)
    if package == "django":
        return _of_django(sys.modules["django.urls"].get_resolver().url_patterns, "")
    return _of_starlette(getattr(app, "routes", ()), "")


def _of_flask(app: Any) -> Iterator[Found]:
    for rule in app.url_map.iter_rules():
        kinds = {
            name: "integer" if type(one).__name__ == "IntegerConverter" else "string"
            for name, one in vars(rule)["_converters"].items()
        }
        path = re.sub(r"<(?:[^:<>]+:)?([^<>]+)>", r"{\1}", rule.rule)
        view = app.view_functions[rule.endpoint]
        for method in (
            sorted(rule.methods - {"HEAD", "OPTIONS"}) if rule.endpoint != "static" else ()
        ):
            owner = getattr(view, "view_class", None)
            made = getattr(owner, method.lower(), None)
            yield path, method.lower(), view if made is None else ViewMethod(owner, made), kinds


def _of_aiohttp(app: Any) -> Iterator[Found]:
    for route in app.router.routes():
        path = route.resource.canonical if route.resource is not None else ""
        if inspect.isclass(route.handler):
            for method in METHODS:
                if hasattr(route.handler, method):
                    yield (
                        path,
                        method,
                        ViewMethod(route.handler, getattr(route.handler, method)),
                        {},
                    )
        elif path:
            yield path, route.method.lower(), route.handler, {}


def _of_starlette(routes: Any, base: str) -> Iterator[Found]:
    for route in routes:
        if not base and getattr(route, "host", False):
            yield from _of_starlette(route.routes, "@" + re.sub(r"\{\w+\}", "www", route.host))
            continue
        path = base + re.sub(r"\{(\w+):\w+\}", r"{\1}", getattr(route, "path", ""))
        kinds = dict.fromkeys(re.findall(r"\{(\w+):int\}", getattr(route, "path", "")), "integer")
        inside = getattr(route, "routes", None)
        if inside:
            yield from _of_starlette(inside, path)
        elif inspect.isclass(getattr(route, "endpoint", None)):
            for method in METHODS:
                if hasattr(route.endpoint, method):
                    yield (
                        path,
                        method,
                        ViewMethod(route.endpoint, getattr(route.endpoint, method)),
                        kinds,
                    )
        elif getattr(route, "methods", None):
            for method in sorted(route.methods - {"HEAD"}):
                yield path, method.lower(), route.endpoint, kinds


def _of_django(patterns: Any, base: str) -> Iterator[Found]:
    for one in patterns:
        text = str(one.pattern)
        kinds = dict.fromkeys(re.findall(r"<int:(\w+)>", text), "integer")
        text = re.sub(r"<(?:\w+:)?(\w+)>", r"{\1}", re.sub(r"\(\?P<(\w+)>[^()]*\)", r"{\1}", text))
        path = base + re.sub(r"[\^$?\\]", "", text)
        if hasattr(one, "url_patterns"):
            if getattr(one, "app_name", "") != "admin":
                yield from _of_django(one.url_patterns, path)
            continue
        if "format" in kinds or "{format}" in path:  # the same once more, with an ending
            continue
        view = one.callback
        actions = getattr(view, "actions", None)  # of a view set
        owner = getattr(view, "view_class", None) or getattr(view, "cls", None)
        for method in METHODS:
            if actions:
                if method in actions:
                    yield (
                        "/" + path,
                        method,
                        ViewMethod(owner, getattr(owner, actions[method])),
                        kinds,
                    )
            elif owner is not None and owner.__name__ != "WrappedAPIView":
                if hasattr(owner, method):
                    yield "/" + path, method, ViewMethod(owner, getattr(owner, method)), kinds
            elif method in (_methods_of(view) if owner is None else owner.http_method_names):
                yield "/" + path, method, view, kinds


def _methods_of(view: Any) -> list[str]:
    """What a plain view of Django answers, by its source."""
    source = _source(view)
    named = [one.lower() for one in re.findall(r"[\"'](GET|POST|PUT|PATCH|DELETE)[\"']", source)]
    named += ["post"] if re.search(r"require_POST|request\.POST|request\.body", source) else []
    return named + ([] if re.search(r"require_POST|require_http_methods", source) else ["get"])


# ---- fields


@dataclass(slots=True)
class _Fields:
    """What a handler reads.  body, query: name -> schema."""

    body: dict[str, Any] = field(default_factory=dict)
    query: dict[str, Any] = field(default_factory=dict)
    form: bool = False
    reads: bool = False  # it has a body, of whatever
    own: str = ""  # the source of the program, whose tables and annotations say what is a number


def _operation(
    path: str, method: str, handler: Any, kinds: Mapping[str, str], own: str
) -> dict[str, Any]:
    found = _Fields(own=own)
    if isinstance(handler, ViewMethod):
        _of_class(handler.owner, found)
        handler = handler.function
    _read(handler, found, (), 0)
    in_path = [
        {"name": name, "in": "path", "schema": {"type": kinds.get(name) or _kind(name)["type"]}}
        for name in re.findall(r"\{(\w+)", path)
    ]
    in_query = [
        {"name": name, "in": "query", "required": True, "schema": schema}
        for name, schema in found.query.items()
    ]
    operation: dict[str, Any] = {"parameters": in_path + in_query}
    if method not in ("get", "delete") and (found.body or found.reads):
        schema = {"type": "object", "properties": found.body, "required": list(found.body)}
        kind = "application/x-www-form-urlencoded" if found.form else "application/json"
        operation["requestBody"] = {"content": {kind: {"schema": schema}}}
    return operation


def _of_class(owner: Any, found: _Fields) -> None:
    """Fields that the class of a view names: its form, model or serializer."""
    for name in ("serializer_class", "form_class", "model"):
        made = getattr(owner, name, None)
        if made is not None:
            found.form |= name != "serializer_class"
            _of_form(made, found, getattr(owner, "fields", None))
            return


def _of_form(made: Any, found: _Fields, only: Any = None) -> bool:
    """Fields of a form or model of Django, or of a serializer; False for another class."""
    fields = getattr(made, "base_fields", None) or getattr(made, "_declared_fields", None) or {}
    if hasattr(made, "get_fields") and not hasattr(made, "base_fields"):
        try:
            fields = made().get_fields()
        except Exception:  # it needs more than we know
            return False
    elif hasattr(made, "_meta") and not fields:
        fields = {
            one.name: one
            for one in vars(made)["_meta"].fields
            if only in (None, "__all__") or one.name in only
        }
    for name, one in fields.items():
        if not getattr(one, "read_only", False) and not getattr(one, "primary_key", False):
            found.body[name] = _of_field(name, one)
    return bool(fields)


def _of_field(name: str, one: Any) -> dict[str, Any]:
    kind = type(one).__name__
    choices = getattr(one, "choices", None)
    if choices and "Related" not in kind and "ModelChoice" not in kind and "Foreign" not in kind:
        plain = [
            choice[0] if isinstance(choice, list | tuple) else choice
            for choice in list(choices)[:4]
        ]
        return {"enum": [one for one in plain if one not in ("", None)] or [""]}
    for part, schema in {
        "Foreign": {"type": "integer"}, "Related": {"type": "integer"}, "ModelChoice": {"type": "integer"},
        "Integer": {"type": "integer"}, "Decimal": {"type": "number"}, "Float": {"type": "number"},
        "Boolean": {"type": "boolean"}, "Email": {"type": "string", "format": "email"},
        "DateTime": {"type": "string", "format": "date-time"}, "Date": {"type": "string", "format": "date"},
        "URL": {"type": "string", "format": "uri"}, "UUID": {"type": "string", "format": "uuid"},
    }.items():  # fmt: skip
        if part in kind:
            other = any(one in kind for one in ("Foreign", "Related", "ModelChoice"))
            return {**schema, "x-id": f"{name}_id"} if other else schema
    return {"type": "string"}


def _kind(name: str) -> dict[str, Any]:
    """The type that a name suggests."""
    if _YES_NO.search(name):
        return {"type": "boolean"}
    return {"type": "integer"} if _WHOLE.search(name) else {"type": "string"}


_NUMBER_COLUMN = (
    r"\b{}\b\W?\s*(?::\s*(?:Mapped\[)?(?:int|float|Decimal)\b"
    r"|=\s*[\w.]*\((?:[\w.]*\.)?(?:\w*Integer|Numeric|Float)\b|=\s*[\w.]*(?:Integer|Decimal|Float)Field"
    r"|(?i:\s(?:integer|int|bigint|smallint|real|numeric|decimal|float))\b)"
)
"""`left: int`, `left = Column(Integer)`, `left = models.IntegerField`, `left INTEGER`."""


def _own_source(handler: Any) -> str:
    """All modules of the program that has this handler."""
    plain = handler.owner if isinstance(handler, ViewMethod) else inspect.unwrap(handler)
    name = str(getattr(plain, "__module__", ""))
    file = getattr(sys.modules.get(name), "__file__", None)
    if file is None or "site-packages" in file:
        return ""
    folder = Path(file).parents[name.count(".") + (Path(file).name == "__init__.py")]
    files = {str(getattr(one, "__file__", None) or "") for one in sys.modules.copy().values()}
    own = [one for one in sorted(files) if one.endswith(".py") and "site-packages" not in one]
    return "\n".join(
        Path(one).read_text("utf-8", "replace") for one in own if Path(one).is_relative_to(folder)
    )


def _source(function: Any) -> str:
    try:
        return textwrap.dedent(inspect.getsource(inspect.unwrap(function)))
    except (OSError, TypeError):
        return ""


def _read(function: Any, found: _Fields, bodies: tuple[str, ...], depth: int) -> None:
    """What a function looks up in a request, or in its arguments `bodies`, which have its content."""
    plain = inspect.unwrap(function) if callable(function) else function
    try:
        tree = ast.parse(_source(plain))
    except SyntaxError:  # part of an expression
        return
    known = getattr(plain, "__globals__", {})
    reader = _Reader(found, set(bodies), known, depth)
    for node in ast.walk(tree):  # names first: what is read may stand in a loop above
        if isinstance(node, ast.Assign | ast.AnnAssign | ast.NamedExpr):
            reader.bind(node)
    for node in ast.walk(tree):  # then what is turned into a number, perhaps long after it was read
        reader.hint(node)
    for node in ast.walk(tree):
        reader.look(node)
    for cell in getattr(plain, "__closure__", None) or ():  # what a decorator has wrapped
        inside = cell.cell_contents
        if (
            depth < DEPTH_MAX
            and inspect.isfunction(inside)
            and "request" in inspect.signature(inside).parameters
        ):
            _read(inside, found, (), depth + 1)


class _Reader:
    def __init__(
        self, found: _Fields, bodies: set[str], known: Mapping[str, Any], depth: int
    ) -> None:
        self._found, self._bodies, self._known, self._depth = found, bodies, known, depth
        self._values: dict[str, ast.AST] = {}  # of names, as far as they may be fields
        self._kinds: dict[str, str] = {}  # of fields that are numbers

    def bind(self, node: Any) -> None:
        """A name that stands for the content of a request, or a field of it, from here on."""
        targets = node.targets if isinstance(node, ast.Assign) else [node.target]
        for target in targets:
            names, values = [target], [node.value]
            if isinstance(target, ast.Tuple) and isinstance(node.value, ast.Tuple):
                names, values = target.elts, node.value.elts
            for name, value in zip(names, values, strict=False):
                if isinstance(name, ast.Name) and isinstance(
                    value, ast.Subscript | ast.Call | ast.BoolOp
                ):
                    self._values.setdefault(name.id, value)
        if node.value is not None and self._is_body(node.value):
            self._found.reads = True
            self._bodies.update(one.id for one in targets if isinstance(one, ast.Name))

    def _is_body(self, node: ast.AST) -> bool:
        """Is it the content, and no field of it?"""
        match node:
            case ast.Await(value=inner) | ast.BoolOp(values=[inner, *_]):
                return self._is_body(inner)
            case ast.Name(id=name):
                return name in self._bodies
            case ast.Call(func=ast.Attribute(attr="loads" | "load"), args=[inner, *_]):
                return self._is_body(inner) or "request" in ast.unparse(inner)
            case ast.Call(func=ast.Attribute(attr=name) as inner) if name in _BODIES:
                return self._is_body(inner)
            case ast.Attribute(value=inner, attr=name) if name in _BODIES:
                if _REQUEST.fullmatch(ast.unparse(inner)):
                    self._found.form |= name in _FORMS
                    return True
            case ast.Subscript(value=inner, slice=ast.Constant(value=str(name))):
                # where a middleware of Starlette has put it: `request["body"]`
                return name in _BODIES and _REQUEST.fullmatch(ast.unparse(inner)) is not None
        return False

    def hint(self, node: ast.AST) -> None:
        """A field that is turned into a number, or compared with one."""
        match node:
            case ast.Call(func=ast.Name(id=kind), args=[inner, *_]) if kind in _NUMBERS:
                self._is_number(inner, _NUMBERS[kind])
            case ast.Compare(
                left=inner,
                ops=[ast.Lt() | ast.LtE() | ast.Gt() | ast.GtE()],
                comparators=[ast.Constant(value=int() | float())],
            ):
                self._is_number(inner, "integer")

    def _is_number(self, node: ast.AST, kind: str) -> None:
        """node: a field, a name that stands for one, or `field or 1`."""
        for _ in range(DEPTH_MAX):
            match node:
                case ast.BoolOp(values=[first, *_]):
                    node = first
                case ast.Name(id=name) if name in self._values:
                    node = self._values[name]
        match node:
            case (
                ast.Subscript(slice=ast.Constant(value=str(name)))
                | ast.Call(
                    func=ast.Attribute(attr="get" | "pop"),
                    args=[ast.Constant(value=str(name)), *_],
                )
            ):
                self._kinds.setdefault(name, kind)

    def look(self, node: ast.AST) -> None:
        """A field that is read, or the content that is passed on."""
        match node:
            case ast.Subscript() | ast.Call(func=ast.Attribute(attr="get" | "pop")):
                self._read(node)
            case ast.Call(
                func=ast.Attribute(attr="add_argument"), args=[ast.Constant(value=str(name)), *_]
            ):
                self._found.body.setdefault(name, _kind(name))
            case ast.Compare(
                left=ast.Constant(value=str(name)),
                ops=[ast.In() | ast.NotIn()],
                comparators=[owner],
            ):
                self._field(owner, name)
            case ast.Dict(keys=keys, values=values):
                spread = (one for key, one in zip(keys, values, strict=True) if key is None)
                self._found.reads |= any(map(self._is_body, spread))
            case ast.Call(func=function):
                self._passed(function, [*node.args, *(one.value for one in node.keywords)])

    def _read(self, node: ast.AST, kind: str = "") -> None:
        """A field, as in `data["left"]` or `data.get("left", 1)`.  kind: the type it is turned into."""
        match node:
            case ast.Subscript(value=owner, slice=ast.Constant(value=str(name))):
                self._field(owner, name, kind)
            case ast.Call(
                func=ast.Attribute(value=owner, attr="get" | "pop"),
                args=[ast.Constant(value=str(name)), *others],
                keywords=named,
            ):
                for one in (*others, *(word.value for word in named)):  # a default, or `type=int`
                    if isinstance(one, ast.Constant):
                        kind = kind or _NUMBERS.get(type(one.value).__name__, "")
                    elif isinstance(one, ast.Name):
                        kind = kind or _NUMBERS.get(one.id, "")
                self._field(owner, name, kind)

    def _field(self, owner: ast.AST, name: str, kind: str = "") -> None:
        kind = kind or self._kinds.get(name, "")
        if not kind and re.search(_NUMBER_COLUMN.format(re.escape(name)), self._found.own):
            kind = "integer"
        schema = {"type": kind} if kind else _kind(name)
        if (
            isinstance(owner, ast.Attribute)
            and owner.attr in _QUERIES
            and "request" in ast.unparse(owner)
        ):
            self._found.query.setdefault(name, schema)
        elif self._is_body(owner):
            self._found.reads = True
            self._found.body.setdefault(name, schema)

    def _passed(self, function: ast.AST, arguments: list[ast.AST]) -> None:
        if (
            isinstance(function, ast.Attribute) and function.attr == "parse_args"
        ):  # flask_restful, webargs
            parser = ast.unparse(function.value)
            made = getattr(self._known.get(parser), "args", ())
            self._found.body.update(
                {one.name: _kind(one.name) for one in made if hasattr(one, "name")}
            )
            return
        at = [place for place, one in enumerate(arguments) if self._is_body(one)]
        called = self._resolved(function) if at and self._depth < DEPTH_MAX else None
        if called is None:
            return
        self._found.reads = True
        if inspect.isclass(called) and _of_form(called, self._found):
            return
        plain: Callable[..., Any] = called.__init__ if inspect.isclass(called) else called
        if "site-packages" in (
            getattr(getattr(plain, "__code__", None), "co_filename", "site-packages")
        ):
            return
        names = [name for name in inspect.signature(plain).parameters if name != "self"]
        _read(
            plain,
            self._found,
            tuple(names[place] for place in at if place < len(names)),
            self._depth + 1,
        )

    def _resolved(self, function: ast.AST) -> Any:
        """The function or class of the program that is called."""
        match function:
            case ast.Name(id=name):
                return self._known.get(name)
            case ast.Attribute(value=owner, attr=name):
                found = self._resolved(owner)
                return None if found is None else getattr(found, name, None)
        return None
