"""Read and rewrite the fields of a captured request, whether it carries JSON, a form or a query."""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from contextlib import suppress
from typing import Any
from urllib.parse import parse_qsl, urlencode

from msgspec.structs import replace

from demi.webapp.scenes.messages import Request

Rewrite = Callable[[str, str], str]
"""Returns the new value of a field, given its name and its value."""
_PART = re.compile(r'(; name="([^"]*)"\r\n\r\n)(.*?)(?=\r\n--)', re.DOTALL)
"""A field of a multipart form that is no file."""


def fields_of(request: Request) -> object:
    """Return the JSON data or the form in a request's body, together with the fields of its query."""
    kind = request.header("content-type")
    text = request.body.decode("utf-8", "replace")
    query = dict(parse_qsl(request.query))
    if "multipart/" in kind:
        return query | {name: value for _, name, value in _PART.findall(text)}
    with suppress(ValueError, RecursionError):
        data = json.loads(text)
        return query | data if isinstance(data, dict) else data
    return query | (dict(parse_qsl(text)) if "urlencoded" in kind else {})


def rewrite_fields(request: Request, rewrite: Rewrite) -> Request:
    """Return a request with other values in its query and body. What does not change keeps its bytes."""
    kind = request.header("content-type")
    text = request.body.decode("utf-8", "surrogateescape")
    if "multipart/" in kind:
        text = _PART.sub(lambda part: part[1] + rewrite(part[2], part[3]), text)
    else:
        try:
            data = json.loads(text)
            changed = _rewrite_json(data, "", rewrite)
            text = text if changed == data else json.dumps(changed)
        except ValueError, RecursionError:
            text = _rewrite_form(text, rewrite) if "urlencoded" in kind else text
    body = text.encode("utf-8", "surrogateescape")
    return replace(request, query=_rewrite_form(request.query, rewrite), body=body)


def _rewrite_form(text: str, rewrite: Rewrite) -> str:
    """Rewrite the values of a URL-encoded form."""
    fields = parse_qsl(text, keep_blank_values=True)
    changed = [(name, rewrite(name, value)) for name, value in fields]
    return text if changed == fields else urlencode(changed)


def _rewrite_json(value: Any, name: str, rewrite: Rewrite) -> Any:
    """Rewrite the strings and integers in JSON data. Those in a list have the name of the list."""
    if isinstance(value, dict):
        return {key: _rewrite_json(inner, key, rewrite) for key, inner in value.items()}
    if isinstance(value, list):
        return [_rewrite_json(inner, name, rewrite) for inner in value]
    if type(value) is int:
        changed = rewrite(name, str(value))
        return int(changed) if changed.isdecimal() else value
    return rewrite(name, value) if isinstance(value, str) else value
