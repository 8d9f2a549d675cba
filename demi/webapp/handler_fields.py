"""Infer the fields of a request from the handler that reads them.

A handler names its fields where it uses them, as in `data["title"]`. The body is followed into the project's
other functions, and form and serializer classes list their fields themselves. Types are guessed from names;
probing corrects the guesses that the application complains about.

Like `routes.py`, this module runs in the application's interpreter and imports only the standard library.
"""

from __future__ import annotations

import ast
import inspect
import re
import sys
import textwrap
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from functools import lru_cache
from pathlib import Path
from types import FunctionType, MethodType
from typing import Any

DEPTH_MAX = 3  # of functions to which a body is passed on
CHOICES_MAX = 4  # of the allowed values of a field that are listed
_FORMS = {"form", "forms", "POST", "post", "values"}
_BODIES = {"json", "get_json", "media", "get_media", "data", "text", "body", "loads", *_FORMS}
SELECTS = "x-selects"
"""In the schema of a field: each of its values makes the handler do something else."""
_REQUEST = re.compile(r"(\w+\.)?\w*(request|req)(\.(state|scope))?")
_QUERIES = {"args", "query", "query_params", "GET", "rel_url", "params"}
_TORNADO_GETTERS = {
    "get_argument": "request.form",
    "get_arguments": "request.form",
    "get_body_argument": "request.form",
    "get_body_arguments": "request.form",
    "get_query_argument": "request.args",
}
"""For each method by which a handler of Tornado reads a field, what other frameworks read it from."""
_INTEGER_NAME = re.compile(
    r"price|amount|balance|quantity|qty|count|stock|left|seats|capacity|value|year|age|rating|number|points"
    r"|score|size|limit|total|stars|duration|_id$|^id$"
)
_NUMBERS = {"int": "integer", "float": "number", "bool": "boolean"}
_BOOLEAN_NAME = re.compile(r"^(is|has)_|^(read|done|active|complete|completed|available)$")


@dataclass(slots=True)
class RequestFields:
    """What a handler reads from its request."""

    application_source: str = ""
    package: str = ""
    """The top-level package of the handler, which counts as the project's code even if it is installed."""
    handler_class: object = None
    """The class of `self` in the handler."""
    body: dict[str, Any] = field(default_factory=dict)
    """The schema of each field."""
    optional: set[str] = field(default_factory=set)
    query: dict[str, object] = field(default_factory=dict)
    is_form: bool = False
    has_body: bool = False
    has_files: bool = False


def read_view_class(owner: object, options: Mapping[str, object], found: RequestFields) -> None:
    """Add the fields of the serializer, form or model that a Django view names."""
    for name in ("serializer_class", "form_class", "model"):
        named = options.get(name) or getattr(owner, name, None)
        if isinstance(named, type):
            found.is_form |= name != "serializer_class"
            read_form_class(named, found, getattr(owner, "fields", None))
            return


def read_form_class(form: Any, found: RequestFields, only: Any = None) -> bool:
    """Add the fields of a Django form or model, or of a serializer. Return False for another class."""
    fields = getattr(form, "base_fields", None) or getattr(form, "_declared_fields", None) or {}
    if hasattr(form, "get_fields") and not hasattr(form, "base_fields"):
        with suppress(Exception):  # a serializer may need a request; its declared fields remain
            fields = form().get_fields()
    elif hasattr(form, "_meta") and not fields:
        columns = getattr(vars(form).get("_meta"), "fields", ())
        fields = {
            column.name: column
            for column in columns
            if only in (None, "__all__") or column.name in only
        }
    for name, declared in fields.items():
        if not any(
            getattr(declared, flag, False) for flag in ("read_only", "primary_key", "dump_only")
        ):
            found.body[name] = _field_schema(name, declared)
            if getattr(declared, "required", True) is False or getattr(declared, "blank", False):
                found.optional.add(name)
    return bool(fields)


_SCHEMA_BY_CLASS_NAME: dict[str, dict[str, str]] = {
    "Integer": {"type": "integer"},
    "Decimal": {"type": "number"},
    "Float": {"type": "number"},
    "Boolean": {"type": "boolean"},
    "Email": {"type": "string", "format": "email"},
    "DateTime": {"type": "string", "format": "date-time"},
    "Date": {"type": "string", "format": "date"},
    "Time": {"type": "string", "format": "clock"},
    "URL": {"type": "string", "format": "uri"},
    "UUID": {"type": "string", "format": "uuid"},
    "File": {"type": "string", "format": "binary"},
    "Image": {"type": "string", "format": "binary"},
    "Dict": {"type": "object"},
    "JSON": {"type": "object"},
}


def _field_schema(name: str, declared: object) -> dict[str, Any]:
    """Return the JSON schema for a field of a Django model, form or serializer, judged by its class."""
    lineage = " ".join(base.__name__ for base in type(declared).__mro__)
    if re.search(
        "Foreign|Related|ModelChoice", lineage
    ):  # reading their `choices` would run a query
        many = re.search("Many|Multiple", lineage) is not None
        key = {"type": "integer", "x-id": f"{name.removesuffix('s' * many).removesuffix('_id')}_id"}
        return {"type": "array", "items": key} if many else key
    if (child := getattr(declared, "child", None)) is not None and "List" in lineage:
        return {"type": "array", "items": _field_schema(name, child)}
    nested = RequestFields()
    if "Serializer" in lineage and read_form_class(type(declared), nested):
        return body_schema(nested)
    if choices := list(getattr(declared, "choices", None) or ())[:CHOICES_MAX]:
        keys = [choice[0] if isinstance(choice, list | tuple) else choice for choice in choices]
        enum = {"enum": [key for key in keys if key not in ("", None)] or [""]}
        return {"type": "array", "items": enum} if "Multiple" in lineage else enum
    schema = next(
        (entry for part, entry in _SCHEMA_BY_CLASS_NAME.items() if part in lineage),
        {"type": "string"},
    )
    limits = {
        "minimum": "min_value",
        "maximum": "max_value",
        "minLength": "min_length",
        "maxLength": "max_length",
    }
    values = {key: getattr(declared, attribute, None) for key, attribute in limits.items()}
    return {**schema, **{key: value for key, value in values.items() if isinstance(value, int)}}


def body_schema(found: RequestFields) -> dict[str, object]:
    """Return the JSON Schema of the fields of a body."""
    required = [name for name in found.body if name not in found.optional]
    return {"type": "object", "properties": found.body, "required": required}


def guess_schema(name: str) -> dict[str, Any]:
    """Return the schema that the name of a field suggests."""
    if _BOOLEAN_NAME.search(name):
        return {"type": "boolean"}
    return {"type": "integer"} if _INTEGER_NAME.search(name) else {"type": "string"}


_NUMERIC_DECLARATION = re.compile(
    r"\b(\w+)\b\W?\s*(?::\s*(?:Mapped\[)?(?:int|float|Decimal)\b"
    r"|=\s*[\w.]*\((?:[\w.]*\.)?(?:\w*Integer|Numeric|Float)\b|=\s*[\w.]*(?:Integer|Decimal|Float)Field"
    r"|(?i:\s(?:integer|int|bigint|smallint|real|numeric|decimal|float))\b)"
)
"""Matches declarations such as `left: int`, `left = Column(Integer)` and `left INTEGER`."""


@lru_cache(maxsize=1)
def numeric_names(source: str) -> frozenset[str]:
    """Return the names that a project's tables and annotations declare as numbers."""
    hint = re.compile(r"int|float|decimal|numeric|real", re.I)
    lines = filter(hint.search, source.splitlines())
    return frozenset(name for line in lines for name in _NUMERIC_DECLARATION.findall(line))


def application_source(handler: Any) -> str:
    """Return the source of the loaded modules of the project that defines a handler."""
    plain = inspect.unwrap(handler)
    name = str(getattr(plain, "__module__", ""))
    file = getattr(sys.modules.get(name), "__file__", None)
    if file is None or "site-packages" in file:
        return ""
    parents = Path(file).parents
    folder = parents[min(name.count(".") + (Path(file).name == "__init__.py"), len(parents) - 1)]
    files = {str(getattr(module, "__file__", None) or "") for module in sys.modules.copy().values()}
    own = [file for file in sorted(files) if file.endswith(".py") and "site-packages" not in file]
    return "\n".join(
        Path(file).read_text("utf-8", "replace")
        for file in own
        if Path(file).is_relative_to(folder)
    )


def package_of(definition: Any) -> str:
    """Return the top-level package in which a function or class is defined."""
    return str(getattr(inspect.unwrap(definition), "__module__", "")).partition(".")[0]


def class_of_method(handler: object) -> type | None:
    """Return the class of the object to which a handler is bound, or None for a plain function."""
    return type(handler.__self__) if type(handler) is MethodType else None


def _is_own(function: object, found: RequestFields) -> bool:
    """Return whether a function is the application's code, and not that of a library."""
    file = getattr(getattr(function, "__code__", None), "co_filename", None)
    return file is not None and (
        "site-packages" not in file or package_of(function) == found.package
    )


def source_of(function: Any) -> str:
    """Return the dedented source code of a function, or "" if it is unavailable."""
    try:
        return textwrap.dedent(inspect.getsource(inspect.unwrap(function)))
    except (OSError, TypeError):
        return ""


def read_handler(
    function: object, found: RequestFields, bodies: tuple[str, ...], depth: int
) -> None:
    """Add the fields that a function reads from the request, or from its parameters named in `bodies`."""
    plain = inspect.unwrap(function) if callable(function) else function
    plain = plain.__func__ if type(plain) is MethodType else plain
    try:
        tree = ast.parse(source_of(plain))
    except SyntaxError:  # a lambda inside a longer expression
        return
    captured = _captured_by(plain)
    known = {**getattr(plain, "__globals__", {}), "self": found.handler_class, **captured}
    tree = _CapturedNames(captured).visit(tree)
    reader = _SourceReader(found, set(bodies), known, depth)
    for node in ast.walk(tree):  # names first: what is read may stand in a loop above
        if isinstance(node, ast.Assign | ast.AnnAssign | ast.NamedExpr):
            reader.bind(node)
        elif isinstance(node, ast.For | ast.comprehension):
            reader.bind_loop(node)
    for node in ast.walk(tree):  # then what is turned into a number, perhaps long after it was read
        reader.hint(node)
    for node in ast.walk(tree):
        reader.look(node)
    if depth >= DEPTH_MAX:
        return
    passes_all = any(isinstance(node, ast.arguments) and node.vararg for node in ast.walk(tree))
    for inside in captured.values():  # what a decorator has wrapped
        if type(inside) is FunctionType and (
            any(map(_REQUEST.fullmatch, inspect.signature(inside).parameters))
            or (passes_all and _is_own(inside, found))
        ):
            read_handler(inside, found, (), depth + 1)
    if all(SELECTS in schema for schema in found.body.values()):
        # The handler leaves the body to its helpers. What these read from the query is rarely required.
        query = dict(found.query)
        for helper in reader.find_helpers(tree):
            read_handler(helper, found, (), depth + 1)
        found.query = query


def _captured_by(function: object) -> dict[str, object]:
    """Return the variables that a function has captured, by name."""
    captured = {}
    if type(function) is FunctionType:
        for name, cell in zip(
            function.__code__.co_freevars, function.__closure__ or (), strict=True
        ):
            with suppress(ValueError):  # a variable that was never assigned
                captured[name] = cell.cell_contents
    return captured


def closure_values(function: object) -> Iterator[object]:
    """Yield the values that a function has captured."""
    yield from _captured_by(function).values()


def _look_up(node: ast.AST, known: Mapping[str, object]) -> object:
    """Return the value of a dotted name, or None. No property runs and no lazy proxy wakes."""
    match node:
        case ast.Name(id=name):
            return known.get(name)
        case ast.Attribute(value=owner, attr=name):
            return inspect.getattr_static(_look_up(owner, known), name, None)
    return None


class _CapturedNames(ast.NodeTransformer):
    """Replaces captured strings by constants, as the field's name in a decorator like `@requires("id")`."""

    def __init__(self, captured: Mapping[str, object]) -> None:
        self._captured = captured

    def visit(self, node: ast.AST) -> Any:
        """Return a constant for a name whose value is a string, and otherwise the transformed node."""
        value = _look_up(node, self._captured)
        return ast.Constant(value) if type(value) is str else self.generic_visit(node)


class _SourceReader:
    """Collects the fields that one function reads."""

    def __init__(
        self, found: RequestFields, bodies: set[str], known: Mapping[str, object], depth: int
    ) -> None:
        """Prepare to add fields to `found`. `bodies` names the variables that hold the request body,
        `known` resolves the names that the function uses, and `depth` bounds the following of calls.
        """
        self._found = found
        self._bodies = bodies
        self._known = known
        self._depth = depth
        self._values: dict[str, ast.AST] = {}  # of names, as far as they may be fields
        self._kinds: dict[str, str] = {}  # of fields that are numbers
        self._defaults: dict[str, str] = {}  # of text fields; the handler surely accepts them
        self._iterated: dict[str, ast.AST] = {}  # what each loop variable runs over
        self._choices: dict[
            str, dict[str, object]
        ] = {}  # schemas of fields with a fixed set of values

    def bind(self, node: Any) -> None:
        """Note an assignment of the request's body, or of one of its fields, to a name."""
        targets = node.targets if isinstance(node, ast.Assign) else [node.target]
        for target in targets:
            names = [target]
            values = [node.value]
            if isinstance(target, ast.Tuple) and isinstance(node.value, ast.Tuple):
                names = target.elts
                values = node.value.elts
            for name, value in zip(names, values, strict=False):
                if isinstance(name, ast.Name) and isinstance(
                    value, ast.Subscript | ast.Call | ast.BoolOp | ast.ListComp
                ):
                    self._values.setdefault(name.id, value)
        if node.value is not None and self._is_body(node.value):
            self._found.has_body = True
            self._bodies.update(target.id for target in targets if isinstance(target, ast.Name))

    def bind_loop(self, loop: ast.For | ast.comprehension) -> None:
        """Note what a loop's variable runs over."""
        if isinstance(loop.target, ast.Name):
            self._iterated.setdefault(loop.target.id, loop.iter)

    def _is_body(self, node: ast.AST) -> bool:
        """Return whether an expression is the whole body of the request."""
        match node:
            case ast.Await(value=inner) | ast.BoolOp(values=[inner, *_]):
                return self._is_body(inner)
            case ast.Name(id=name):
                return name in self._bodies
            case ast.Call(
                func=ast.Attribute(value=ast.Name(id="web"), attr="input" | "data" as name)
            ):
                self._found.is_form |= name == "input"  # web.py
                return True
            case ast.Call(
                func=ast.Attribute(attr="loads" | "load" | "json_decode")
                | ast.Name(id="json_decode"),
                args=[inner, *_],
            ):
                return self._is_body(inner) or "request" in ast.unparse(inner)
            case ast.Call(func=ast.Attribute(attr=name) as inner) if name in _BODIES:
                return self._is_body(inner)
            case ast.Attribute(value=inner, attr=name) if name in _BODIES:
                if _REQUEST.fullmatch(ast.unparse(inner)):
                    self._found.is_form |= name in _FORMS
                    return True
            case ast.Subscript(value=inner, slice=ast.Constant(value=str(name))):
                # where a middleware of Starlette has put it: `request["body"]`
                return name in _BODIES and _REQUEST.fullmatch(ast.unparse(inner)) is not None
        return False

    def hint(self, node: ast.AST) -> None:
        """Note a field that is converted to a number, or compared with a number or a list of strings."""
        match node:
            case ast.If():
                self._note_branches(node)
                self._note_allowed_values(node)
            case ast.Call(func=ast.Name(id=kind), args=[inner, *_]) if kind in _NUMBERS:
                self._is_number(inner, _NUMBERS[kind])
            case ast.Compare(
                left=inner,
                ops=[ast.Lt() | ast.LtE() | ast.Gt() | ast.GtE()],
                comparators=[ast.Constant(value=int() | float())],
            ):
                self._is_number(inner, "integer")
            case ast.Compare(
                left=inner,
                ops=[ast.In() | ast.NotIn() as test],
                comparators=[ast.Tuple(elts=items) | ast.List(elts=items) | ast.Set(elts=items)],
            ):
                choices = [item.value for item in items if isinstance(item, ast.Constant)]
                name, is_item = self._trace(inner)
                if not (name and choices and all(isinstance(entry, str) for entry in choices)):
                    return
                if is_item:
                    self._choices.setdefault(name, {"type": "array", "items": {"enum": choices}})
                elif isinstance(test, ast.NotIn):  # after `in`, they may as well be forbidden names
                    self._choices.setdefault(name, {"enum": choices})

    def _note_branches(self, statement: ast.If) -> None:
        """Note a field by whose value a chain of `if` and `elif` selects what the handler does."""
        values: dict[str, list[str]] = {}
        rest: list[ast.stmt] = [statement]
        while len(rest) == 1 and isinstance(branch := rest[0], ast.If):
            match branch.test:
                case ast.Compare(
                    left=inner, ops=[ast.Eq()], comparators=[ast.Constant(value=str(value))]
                ):
                    name, is_item = self._trace(inner)
                    if name and not is_item:
                        values.setdefault(name, []).append(value)
            rest = branch.orelse
        for name, choices in values.items():
            if len(choices) > 1:
                self._choices.setdefault(name, {"enum": choices, SELECTS: True})

    def _note_allowed_values(self, statement: ast.If) -> None:
        """Note a field that is refused unless it is in a named collection, as in `if size not in SIZES`."""
        match statement:
            case ast.If(
                test=ast.Compare(left=inner, ops=[ast.NotIn()], comparators=[collection]),
                body=[*_, ast.Raise()],
            ):
                name, is_item = self._trace(inner)
                allowed: Any = _look_up(collection, self._known)
                if type(allowed) not in (dict, list, tuple, set, frozenset) or is_item:
                    return
                if name and allowed and all(type(value) is str for value in allowed):
                    self._choices.setdefault(name, {"enum": sorted(allowed)[:CHOICES_MAX]})

    def _is_number(self, node: ast.AST, kind: str) -> None:
        """Note the type of the field that an expression stands for, if any."""
        name, is_item = self._trace(node)
        if name and not is_item:
            self._kinds.setdefault(name, kind)

    def _trace(self, node: ast.AST) -> tuple[str, bool]:
        """Return the field from which an expression comes, or "", and whether it is an item of that field."""
        is_item = False
        for _ in range(2 * DEPTH_MAX):
            match node:
                case (
                    ast.Subscript(slice=ast.Constant(value=str(name)))
                    | ast.Call(
                        func=ast.Attribute(
                            attr="get" | "pop" | "get_argument" | "get_body_argument"
                        ),
                        args=[ast.Constant(value=str(name)), *_],
                    )
                ):
                    return name, is_item
                case (
                    ast.BoolOp(values=[inner, *_])
                    | ast.ListComp(generators=[ast.comprehension(iter=inner)])
                    | ast.Call(func=ast.Attribute(value=inner, attr="lower" | "strip"))
                ):
                    node = inner
                case ast.Name(id=name) if name in self._values:
                    node = self._values[name]
                case ast.Name(id=name) if name in self._iterated:
                    node = self._iterated[name]
                    is_item = True
        return "", False

    def look(self, node: ast.AST) -> None:
        """Note a field that is read, or follow the body into a function that receives it."""
        match node:
            case ast.Subscript(ctx=ast.Load()) | ast.Call(func=ast.Attribute(attr="get" | "pop")):
                self._read(node)
            case ast.Call(func=ast.Attribute(attr=getter)) if getter in _TORNADO_GETTERS:
                self._read(node)
            case ast.Attribute(value=owner, attr=name) if self._is_web_input(owner):
                if not hasattr(dict, name):
                    self._field(owner, name)
            case ast.Call(
                func=ast.Attribute(attr="add_argument"), args=[ast.Constant(value=str(name)), *_]
            ):
                self._found.body.setdefault(name, guess_schema(name))
            case ast.Compare(
                left=ast.Constant(value=str(name)),
                ops=[ast.In() | ast.NotIn()],
                comparators=[owner],
            ):
                self._field(owner, name)
            case ast.Dict(keys=keys, values=values):
                spread = (value for key, value in zip(keys, values, strict=True) if key is None)
                self._found.has_body |= any(map(self._is_body, spread))
            case ast.Call(func=function):
                self._passed(function, [*node.args, *(keyword.value for keyword in node.keywords)])

    def _is_web_input(self, node: ast.AST) -> bool:
        """Return whether an expression is the result of `web.input()`, whose attributes are the fields."""
        value = self._values.get(node.id, node) if isinstance(node, ast.Name) else node
        return isinstance(value, ast.Call) and ast.unparse(value.func) == "web.input"

    def find_helpers(self, tree: ast.AST) -> list[FunctionType]:
        """Return the application's functions that a handler calls and that use the request themselves."""
        calls = (node for node in ast.walk(tree) if isinstance(node, ast.Call))
        called = (_look_up(call.func, self._known) for call in calls)
        functions = dict.fromkeys(value for value in called if type(value) is FunctionType)
        return [
            function
            for function in functions
            if _is_own(function, self._found)
            if any(
                map(_REQUEST.fullmatch, function.__code__.co_names + function.__code__.co_varnames)
            )
        ]

    def _read(self, node: ast.AST, kind: str = "") -> None:
        """Note a field read as in `data["left"]` or `data.get("left", 1)`; `kind` is its JSON type."""
        match node:
            case ast.Subscript(value=owner, slice=ast.Constant(value=str(name))):
                self._field(owner, name, kind)
            case ast.Call(
                func=ast.Attribute(value=owner, attr=getter),
                args=[ast.Constant(value=str(name)), *others],
                keywords=named,
            ):
                if getter in _TORNADO_GETTERS:
                    owner = ast.parse(_TORNADO_GETTERS[getter], mode="eval").body
                    named = []  # `strip=False` says nothing about the type
                match others:
                    case [ast.Constant(value=str(default))] if default:
                        self._defaults.setdefault(name, default)
                for operand in (
                    *others,
                    *(word.value for word in named),
                ):  # a default, or `type=int`
                    if isinstance(operand, ast.Constant):
                        kind = kind or _NUMBERS.get(type(operand.value).__name__, "")
                    elif isinstance(operand, ast.List):
                        kind = kind or "array"
                    elif isinstance(operand, ast.Name):
                        kind = kind or _NUMBERS.get(operand.id, "")
                self._field(owner, name, kind)

    def _field(self, owner: ast.AST, name: str, kind: str = "") -> None:
        """Record a field that is read from `owner`, if that is the request's query or body."""
        kind = kind or self._kinds.get(name, "")
        if not kind and name in numeric_names(self._found.application_source):
            kind = "integer"
        schema = self._choices.get(name) or ({"type": kind} if kind else guess_schema(name))
        if schema.get("type") == "string" and name in self._defaults:
            schema = {**schema, "default": self._defaults[name]}
        if (
            isinstance(owner, ast.Attribute)
            and owner.attr in _QUERIES
            and "req" in ast.unparse(owner)
        ):
            self._found.query.setdefault(name, schema)
        elif re.fullmatch(rf"{_REQUEST.pattern}\.(files|FILES)", ast.unparse(owner)):
            self._found.has_body = self._found.has_files = True
            self._found.body[name] = {"type": "string", "format": "binary"}
        elif self._is_body(owner):
            self._found.has_body = True
            self._found.body.setdefault(name, schema)
        else:
            self._add_to_items(owner, name, schema)

    def _add_to_items(self, owner: ast.AST, name: str, schema: Mapping[str, object]) -> None:
        """Record a field of the objects in a list, if `owner` is an item of a field of the body."""
        parent, is_item = self._trace(owner)
        if is_item and parent in self._found.body:
            known = self._found.body[parent].get("items", {}).get("properties", {})
            properties = {name: schema, **known}
            items = {"type": "object", "properties": properties, "required": list(properties)}
            self._found.body[parent] = {"type": "array", "items": items}

    def _passed(self, function: ast.AST, arguments: list[ast.AST]) -> None:
        """Follow the request body into a function, form class or parser that it is passed to."""
        if (
            isinstance(function, ast.Attribute) and function.attr == "parse_args"
        ):  # flask_restful, webargs
            parser = ast.unparse(function.value)
            made = getattr(self._known.get(parser), "args", ())
            self._found.body.update(
                {
                    parameter.name: guess_schema(parameter.name)
                    for parameter in made
                    if hasattr(parameter, "name")
                }
            )
            return
        named = self._resolved(function) if isinstance(function, ast.Name) else None
        if issubclass(type(named), type) and hasattr(named, "_unbound_fields"):
            # A form of WTForms reads the request itself.
            self._found.has_body = self._found.is_form = True
            for name in dir(named):
                kind = getattr(getattr(named, name, None), "field_class", None)
                if isinstance(kind, type) and kind.__name__ != "SubmitField":
                    self._found.body.setdefault(name, guess_schema(name))
        body_positions = [
            place for place, argument in enumerate(arguments) if self._is_body(argument)
        ]
        called = self._resolved(function) if body_positions and self._depth < DEPTH_MAX else None
        if called is None:
            return
        self._found.has_body = True
        if inspect.isclass(called) and read_form_class(called, self._found):
            return
        plain: Callable[..., Any] = called.__init__ if inspect.isclass(called) else called
        if not _is_own(plain, self._found):
            return
        names = [name for name in inspect.signature(plain).parameters if name != "self"]
        read_handler(
            plain,
            self._found,
            tuple(names[place] for place in body_positions if place < len(names)),
            self._depth + 1,
        )

    def _resolved(self, function: ast.AST) -> Any:
        """Return the function or class that a call names, or None."""
        match function:
            case ast.Name(id=name):
                return self._known.get(name)
            case ast.Attribute(value=owner, attr=name):
                found = self._resolved(owner)
                return None if found is None else getattr(found, name, None)
        return None
