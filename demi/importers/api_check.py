"""Check the fields of an API document that request generation reads, and bring its schemas to one dialect.

A strict check refuses an invalid field that a request depends on. Any other invalid field is dropped, since
published documents often have mistakes in their responses. Afterwards, schemas are JSON Schema 2020-12.
"""

from __future__ import annotations

import math
import re
import warnings
from collections.abc import Callable, Iterator
from typing import Any
from urllib.parse import unquote

from demi.importers.openapi import at_reference, pointer_steps, resolve

METHODS = ("post", "put", "patch", "delete", "get")
"""The methods for which requests are generated."""
Field = tuple[str | int, ...]
"""The keys and indexes that lead to a field of a document."""
_Object = dict[str, Any]
_Visitor = Callable[[_Object, Field], None]

LOCATIONS = ("path", "query", "header", "cookie", "body", "formData")
TYPES = ("string", "number", "integer", "boolean", "object", "array", "null")
_COUNTS = (("minLength", "maxLength"), ("minItems", "maxItems"), ("minProperties", "maxProperties"))
_BOUNDS = (("minimum", "exclusiveMinimum"), ("maximum", "exclusiveMaximum"))
_TYPE_NAMES: dict[type, str] = {dict: "an object", list: "a list", str: "a string"}


class InvalidFieldError(Exception):
    """A field of an API document is invalid."""

    def __init__(self, field: Field, problem: str) -> None:
        super().__init__(problem)
        self.field = field
        self.problem = problem


def check_document(document: _Object, strict: bool) -> None:
    """Check and normalize a Swagger 2.0 or OpenAPI 3 document in place.

    Raises InvalidFieldError only if `strict`.
    """
    _Checker(document, strict).check()


class _Checker:
    """Walks an API document, validating and normalizing each object once."""

    def __init__(self, document: _Object, strict: bool) -> None:
        """Prepare to check an API document; if `strict`, an invalid field is an error and not dropped."""
        self._document = document
        self._strict = strict
        self._seen: set[tuple[int, str]] = set()
        # A work list instead of recursion, since chains of references can be of any length.
        self._pending: list[tuple[_Visitor, _Object, Field]] = []
        self._operations: list[tuple[_Object, Field]] = []

    def check(self) -> None:
        """Check the whole document; response schemas are never checked strictly."""
        document = self._document
        if "swagger" in document and "openapi" in document:
            self._reject(document, ("swagger",), "a document is Swagger 2.0 or OpenAPI 3, not both")
        for key, version in (("swagger", "2"), ("openapi", "3")):
            if not str(document.get(key, version)).startswith(version):
                self._reject(document, (key,), f"only version {version} is supported")
        if "paths" not in document and self._strict:
            raise InvalidFieldError(("paths",), "the API document has no paths")
        self._typed(document, ("basePath",), str)
        self._strings(document, ("consumes",))
        paths = self._typed(document, ("paths",), dict)
        document["paths"] = paths
        for path in list(paths):
            if path.startswith("x-"):
                del paths[path]
            elif not path.startswith("/"):
                self._reject(paths, ("paths", path), "a path must begin with /")
            else:
                self._visit(paths, ("paths", path), self._path_item)
        self._drain()
        self._strict = False
        for operation, field in self._operations:
            self._visit_values(operation, (*field, "responses"), self._content)
        self._drain()

    def _drain(self) -> None:
        """Run the visitors of all scheduled objects."""
        for visitor, value, field in self._pending:
            visitor(value, field)
        self._pending.clear()

    def _reject(self, owner: _Object, field: Field, problem: str) -> None:
        """Raise InvalidFieldError for a field in strict mode, and otherwise drop the field."""
        if self._strict:
            raise InvalidFieldError(field, problem)
        owner.pop(str(field[-1]), None)

    def _typed(self, owner: _Object, field: Field, expected: type) -> Any:
        """Return a field of the expected type, or an empty value if it is missing or was dropped."""
        value = owner.get(str(field[-1]))
        if value is None:
            owner.pop(str(field[-1]), None)
        elif isinstance(value, expected):
            return value
        else:
            self._reject(owner, field, f"expected {_TYPE_NAMES[expected]}, found {value!r:.40}")
        return expected()

    def _strings(self, owner: _Object, field: Field) -> None:
        """Check that a field is a list of strings."""
        if not all(isinstance(entry, str) for entry in self._typed(owner, field, list)):
            self._reject(owner, field, "expected a list of strings")

    def _visit(self, owner: _Object, field: Field, visitor: _Visitor) -> None:
        """Schedule a visitor for a field that must be an object."""
        self._schedule(self._typed(owner, field, dict), field, visitor)

    def _visit_values(self, owner: _Object, field: Field, visitor: _Visitor) -> None:
        """Schedule a visitor for each value of a field that must be an object."""
        values = self._typed(owner, field, dict)
        for key in list(values):
            if visitor == self._schema and not isinstance(values[key], dict):
                self._subschema(values, (*field, key))
            else:
                self._visit(values, (*field, key), visitor)

    def _visit_items(self, owner: _Object, field: Field, visitor: _Visitor) -> None:
        """Schedule a visitor for each item of a field that must be a list of objects."""
        for index, entry in enumerate(self._typed(owner, field, list)):
            if isinstance(entry, dict):
                self._schedule(entry, (*field, index), visitor)
            elif not (isinstance(entry, bool) and visitor == self._schema):
                self._reject(owner, field, f"entry {index} is not an object")

    def _schedule(self, value: _Object, field: Field, visitor: _Visitor) -> None:
        """Check an object, and every object that its `$ref`s lead to, once."""
        while value and (id(value), visitor.__name__) not in self._seen:
            self._seen.add((id(value), visitor.__name__))
            self._pending.append((visitor, value, field))
            if "$ref" not in value:
                return
            reference = str(value["$ref"])
            target = at_reference(self._document, reference)
            if not isinstance(target, dict):
                self._reject(value, (*field, "$ref"), f"{reference!r:.80} names no object")
                return
            value = target
            field = tuple(pointer_steps(unquote(reference)))

    def _path_item(self, item: _Object, field: Field) -> None:
        """Check a path's parameters and operations."""
        self._visit_items(item, (*field, "parameters"), self._parameter)
        for method in METHODS:
            self._visit(item, (*field, method), self._operation)

    def _operation(self, operation: _Object, field: Field) -> None:
        """Check an operation's parameters and request body."""
        self._operations.append((operation, field))
        self._visit_items(operation, (*field, "parameters"), self._parameter)
        self._visit(operation, (*field, "requestBody"), self._content)
        self._strings(operation, (*field, "consumes"))
        parameters = [resolve(self._document, entry) for entry in operation.get("parameters", ())]
        locations = [parameter.get("in") for parameter in parameters]
        if locations.count("body") + ("formData" in locations) > 1:
            self._reject(
                operation, (*field, "parameters"), "an operation may have at most one body"
            )

    def _parameter(self, parameter: _Object, field: Field) -> None:
        """Check a parameter's name, location and schema."""
        if "$ref" not in parameter:
            if not isinstance(parameter.get("name"), str):
                self._reject(parameter, (*field, "name"), "a parameter needs a name")
            if parameter.get("in") not in LOCATIONS:
                self._reject(parameter, (*field, "in"), f"expected one of {', '.join(LOCATIONS)}")
        self._content(parameter, field)
        if "type" in parameter:  # Swagger 2.0 has the schema's keywords in the parameter
            required = parameter.pop("required", False)
            self._schema(parameter, field)
            parameter["required"] = required

    def _content(self, owner: _Object, field: Field) -> None:
        """Check a request body, response, parameter or media type."""
        self._subschema(owner, (*field, "schema"))
        self._visit_values(owner, (*field, "content"), self._content)

    def _subschema(self, owner: _Object, field: Field) -> None:
        """Schedule the check of a nested schema, unless it is a boolean."""
        if not isinstance(owner.get(str(field[-1])), bool):
            self._visit(owner, field, self._schema)

    def _schema(self, schema: _Object, field: Field) -> None:
        """Check a JSON schema and convert it to the OpenAPI 3.1 dialect."""
        self._type(schema, field)
        self._numbers(schema, field)
        if isinstance(schema.get("items"), list):
            schema["prefixItems"] = schema.pop("items")
        for key in ("items", "additionalProperties", "not"):
            self._subschema(schema, (*field, key))
        for key in ("allOf", "anyOf", "oneOf", "prefixItems"):
            self._visit_items(schema, (*field, key), self._schema)
        self._visit_values(schema, (*field, "properties"), self._schema)
        if isinstance(schema.get("required"), bool):  # a common mistake that has no effect
            del schema["required"]
        self._strings(schema, (*field, "required"))
        if "required" in schema:
            read_only = set(self._read_only(schema))
            schema["required"] = [name for name in schema["required"] if name not in read_only]
        self._typed(schema, (*field, "format"), str)
        if not self._typed(schema, (*field, "enum"), list) and "enum" in schema:
            self._reject(schema, (*field, "enum"), "an empty enum allows no value")
        if not _is_python_pattern(self._typed(schema, (*field, "pattern"), str)):
            del schema["pattern"]

    def _read_only(self, schema: _Object) -> Iterator[str]:
        """Yield the names of a schema's read-only properties."""
        for name, property_schema in schema.get("properties", {}).items():
            if resolve(self._document, property_schema).get("readOnly") is True:
                yield name

    def _type(self, schema: _Object, field: Field) -> None:
        """Normalize a schema's `type`: convert `file` and `nullable`, and drop unknown types."""
        declared = schema.get("type")
        if declared == "file":
            schema.update(type="string", format="binary")
        elif isinstance(declared, str | list):
            names = [declared] if isinstance(declared, str) else declared
            if not names or any(name not in TYPES for name in names):
                del schema["type"]  # generators write `any`, `int` or `String`
            elif schema.get("nullable") is True and "null" not in names:
                schema["type"] = [*names, "null"]
        elif "type" in schema:
            self._reject(schema, (*field, "type"), f"expected one of {', '.join(TYPES)}")

    def _numbers(self, schema: _Object, field: Field) -> None:
        """Check and normalize a schema's numeric bounds and length limits."""
        for bound, exclusive in _BOUNDS:  # before 3.1, the second is a flag of the first
            is_flag = isinstance(schema.get(exclusive), bool)
            if is_flag and schema.pop(exclusive) and _is_number(schema.get(bound)):
                schema[exclusive] = schema.pop(bound)
        for key in (*_BOUNDS[0], *_BOUNDS[1], "multipleOf"):
            if key in schema and not _is_number(schema[key]):
                self._reject(schema, (*field, key), f"expected a number, found {schema[key]!r:.40}")
        for key in (key for pair in _COUNTS for key in pair if key in schema):
            if _is_number(schema[key]) and schema[key] == int(schema[key]) >= 0:
                schema[key] = int(schema[key])
            else:
                self._reject(schema, (*field, key), f"expected a count, found {schema[key]!r:.40}")
        if schema.get("multipleOf", 1) <= 0:
            self._reject(schema, (*field, "multipleOf"), "expected a positive number")
        for low, high in (*_COUNTS, *((low, high) for low in _BOUNDS[0] for high in _BOUNDS[1])):
            if low in schema and high in schema:
                is_open = "exclusive" in low + high
                if schema[low] > schema[high] or (is_open and schema[low] == schema[high]):
                    problem = f"{low} {schema[low]} contradicts {high} {schema[high]}"
                    self._reject(schema, (*field, low), problem)


def _is_number(value: object) -> bool:
    """Return whether a value is a finite number and not a boolean."""
    try:
        return (
            isinstance(value, int | float) and not isinstance(value, bool) and math.isfinite(value)
        )
    except OverflowError:
        return False


def _is_python_pattern(pattern: str) -> bool:
    """Return whether Python can compile a schema's ECMAScript pattern; Unicode properties fail."""
    try:
        with warnings.catch_warnings(action="ignore"):
            re.compile(pattern)
    except re.error, OverflowError, RecursionError:
        return False
    return True
