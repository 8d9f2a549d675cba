"""Serialize generated values as OpenAPI specifies for paths, queries, headers and forms."""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from urllib.parse import quote

from demi.importers.swagger import MULTIPART, URLENCODED
from demi.webapp.requests.operations import Schema

_DELIMITERS = {"spaceDelimited": "%20", "pipeDelimited": "%7C", "tabDelimited": "%09"}
_REFERENCE = re.compile(r"\$(\d+\.\w+|\{\d+#[^{}]*\})")


def encode_simple(value: object) -> str:
    """Return a value as it stands in a path, header or cookie."""
    if isinstance(value, dict):
        value = [part for pair in value.items() for part in pair]
    if isinstance(value, list):
        return ",".join(map(encode_simple, value))
    return value if isinstance(value, str) else json.dumps(value)


def encode_query(parameter: Schema, value: object) -> list[str]:
    """Return the `name=value` pairs of a query parameter, escaped."""
    name = parameter["name"]
    style = str(parameter.get("style", "form"))
    explode = parameter.get("explode", style == "form")
    if isinstance(value, dict) and (explode or style == "deepObject"):
        keys = {key: f"{name}[{key}]" if style == "deepObject" else key for key in value}
        return [f"{quote(keys[key])}={_escape(entry)}" for key, entry in value.items()]
    if isinstance(value, list) and explode:
        return [f"{quote(name)}={_escape(entry)}" for entry in value]
    if isinstance(value, list):
        return [f"{quote(name)}={_DELIMITERS.get(style, ',').join(map(_escape, value))}"]
    return [f"{quote(name)}={_escape(value)}"]


def _escape(value: object) -> str:
    """Percent-encode a query value, leaving references to earlier responses intact."""
    text = encode_simple(value)
    return text if _REFERENCE.fullmatch(text) else quote(text, safe=",@:/")


def encode_body(media_type: str, body: object, files: Sequence[str]) -> dict[str, object]:
    """Return the keys `body`, `form` and `files` of a request."""
    if media_type == "application/json":
        return {"body": body}
    if not media_type.startswith((URLENCODED, "multipart")):
        return {"body": body, "form": media_type}
    given = body if isinstance(body, dict) else {}
    fields = {name: _form_value(value) for name, value in given.items() if value is not None}
    if media_type.startswith(URLENCODED):
        return {"body": fields, "form": "urlencoded"}
    return {"body": fields, "form": MULTIPART, **({"files": list(files)} if files else {})}


def _form_value(value: object) -> object:
    """Convert a value for a form field; booleans and objects become JSON."""
    if isinstance(value, list):
        return [_form_value(entry) for entry in value]
    return json.dumps(value) if isinstance(value, bool | dict) else value
