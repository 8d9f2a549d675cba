"""The operations of an API document, in the form that request generation uses."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any
from urllib.parse import unquote

from demi.importers.api_check import METHODS
from demi.importers.openapi import base_of, pointer_steps, resolve
from demi.webapp.routes import HOST, SERVICE

Schema = Mapping[str, Any]
PARAMETER = re.compile(r"\{([^{}:]+)[^{}]*\}")
"""A parameter in a path, with its name as the first group."""


@dataclass(frozen=True, eq=False)
class ApiOperation:
    """One method of one path."""

    method: str
    path: str
    parameters: tuple[Schema, ...] = ()
    media_type: str = ""
    """Of the request body; empty without one."""
    schema: Any = None
    """Of the request body; None without one."""
    example: Any = None
    """A whole request body from the document."""
    secured: bool = False
    """The document says that it needs credentials."""
    documented: bool = True
    """It comes from a real document. Of one inferred from routes, security and responses are unknown."""
    request_fields: tuple[str, ...] = ()
    response_fields: tuple[str, ...] = ()
    host: str = ""
    """The host name to which it must be sent; empty for any."""
    service: str = ""
    """The service to which it must be sent; empty for the first one."""
    links: dict[str, tuple[str, str]] = field(default_factory=dict)
    """By parameter: the operation whose response supplies it, and the link's runtime expression."""

    @cached_property
    def name(self) -> str:
        """The operation's method and path, such as `POST /items/{id}`."""
        return f"{self.method} {self.path}"

    @cached_property
    def resource(self) -> str:
        """The first meaningful segment of the path."""
        segments = self.path.strip("/").split("/")
        return next((part for part in segments if not re.fullmatch(r"api|v?[\d.]*|\{.*", part)), "")

    @cached_property
    def last_segment(self) -> str:
        """The last segment of the path that is not a parameter."""
        return next(
            (part for part in reversed(self.path.split("/")) if part and "{" not in part), ""
        )


def list_operations(document: Schema) -> list[ApiOperation]:
    """Return the operations of a normalized document in its order, with the base path before each path."""
    base = base_of(document, usual=True)
    found: dict[tuple[str, str], tuple[ApiOperation, Schema]] = {}
    for path, content in document["paths"].items():
        item = resolve(document, content)
        for method in METHODS:
            if method in item:
                spec = resolve(document, item[method])
                found[path, method] = _operation(document, base + path, method, item, spec), spec
    _add_links(document, found)
    return [operation for operation, _ in found.values()]


def _operation(
    document: Schema, path: str, method: str, item: Schema, spec: Schema
) -> ApiOperation:
    """Build an `ApiOperation` from an operation's entry in the API document and its path item."""
    given = [
        resolve(document, entry) for owner in (item, spec) for entry in owner.get("parameters", ())
    ]
    # A parameter of the operation replaces that of its path.
    parameters = {
        (entry["name"], entry["in"]): entry for entry in given if {"name", "in"} <= {*entry}
    }
    content = resolve(document, spec.get("requestBody")).get("content", {})
    usable = [name for word in ("json", "form") for name in content if word in name]
    media_type = next(iter(usable or content), "")
    media = resolve(document, content.get(media_type))
    schema = (media.get("schema") or {}) if media_type else None
    returned = [
        resolve(document, entry).get("schema")
        for response in _successes(document, spec)
        for entry in response.get("content", {}).values()
    ]
    return ApiOperation(
        method.upper(),
        path,
        tuple(parameters.values()),
        "application/json" if "*" in media_type else media_type,
        schema,
        example_of(document, media),
        bool(spec.get("security", document.get("security"))),
        "responses" in spec,
        tuple(properties_of(document, schema)),
        tuple(name for entry in returned for name in _nested_field_names(document, entry)),
        str(spec.get(HOST, "")),
        str(spec.get(SERVICE, "")),
    )


def _successes(document: Schema, spec: Schema) -> list[Schema]:
    """Return an operation's documented 2xx responses."""
    responses = spec.get("responses", {}).items()
    return [resolve(document, entry) for status, entry in responses if str(status).startswith("2")]


def example_of(document: Schema, owner: Schema) -> Any:
    """Return the first example of a parameter or media type, or None."""
    for example in resolve(document, owner.get("examples")).values():
        return resolve(document, example).get("value")
    return owner.get("example")


def properties_of(document: Schema, schema: Any, depth: int = 3) -> dict[str, Any]:
    """Return the properties of an object schema, with those that it inherits."""
    schema = resolve(document, schema)
    found = dict(schema.get("properties", {}))
    parts = (*schema.get("allOf", ()), *schema.get("anyOf", ())[:1], *schema.get("oneOf", ())[:1])
    for part in parts if depth else ():
        found = {**properties_of(document, part, depth - 1), **found}
    return found


def _nested_field_names(document: Schema, schema: object) -> Iterator[str]:
    """Yield the property names of a schema and of its direct children."""
    for name, inner in properties_of(document, schema).items():
        yield name
        yield from properties_of(document, inner)


def _add_links(
    document: Schema, found: Mapping[tuple[str, str], tuple[ApiOperation, Schema]]
) -> None:
    """Record the document's OpenAPI links on the operations that they lead to."""
    by_id = {
        str(spec["operationId"]): entry for entry, spec in found.values() if "operationId" in spec
    }
    for source, spec in found.values():
        for response in _successes(document, spec):
            for given in resolve(document, response.get("links")).values():
                link = resolve(document, given)
                steps = pointer_steps(unquote(str(link.get("operationRef", ""))))
                target = by_id.get(str(link.get("operationId")))
                if len(steps) == 3 and (steps[1], steps[2]) in found:
                    target = found[steps[1], steps[2]][0]
                if target is None or target is source:
                    continue
                for qualified, expression in resolve(document, link.get("parameters")).items():
                    name = re.sub(r"^(path|query|header|cookie)\.", "", qualified)
                    if name not in target.links or source.method == "POST":
                        target.links[name] = source.name, str(expression)
