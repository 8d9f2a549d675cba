"""Correct a request from the error message with which an application refused it."""

from __future__ import annotations

import html
import json
import re
from collections.abc import Iterator, Mapping
from dataclasses import replace

from demi.history.serial import ServiceRequest
from demi.importers.http_session import SAMPLE_FILES
from demi.webapp.handler_fields import guess_schema
from demi.webapp.requests.catalog import RequestStyle
from demi.webapp.requests.operations import Schema

TEXT_MAX = 2000
"""Characters of a message. A longer text is a page, in which anything may be mentioned."""
_MISSING = re.compile(r"requir|missing|blank|must be (provided|specified)|not be null", re.I)
_NAMED_IN_TEXT = re.compile(
    r"""['"`]([A-Za-z_]\w*)['"`]"""
    r"""|\b(?!This|Field|field|parameter)([a-z_]\w*)(?: in body)?:? (?:is )?(?:[rR]equired|missing)"""
    r"""|\b([a-z_]\w*) (?:must|should) be an? """
)
_GENERAL_KEYS = re.compile(r"details?|messages?|errors?|non_field_errors|__all__")
_REFUSED_FILE = re.compile(
    r"file ?(name|type|format)|extension|(valid|not an?|only|supported) (\w+ )?(image|file|archive)",
    re.I,
)
_HINTS: dict[str, Schema] = {
    r"\blist\b|array": {"type": "array", "maxItems": 0},
    r"dict|mapping|\bobject\b(?! (does|with))": {"type": "object"},
    r"boolean": {"type": "boolean"},
    r"integer|number|numeric|decimal|pk value|could not coerce": {"type": "integer"},
    r"\burl\b": {"type": "string", "format": "uri"},
    r"e-?mail": {"type": "string", "format": "email"},
    r"date-?time": {"type": "string", "format": "date-time"},
    r"\bdate\b": {"type": "string", "format": "date"},
    r"uuid": {"type": "string", "format": "uuid"},
    r"string": {"type": "string"},
}


def correct_style(
    style: RequestStyle, request: ServiceRequest, response_body: object
) -> RequestStyle | None:
    """Return a style in which the fields that a response complains about are added, retyped or dropped.

    None means that the response suggests nothing new.
    """
    if request.get("files") and (file_type := _next_file_type(style, response_body)):
        return replace(style, file_types=(*style.file_types, file_type))
    sent = request.get("body") if isinstance(request.get("body"), dict) else {}
    fields = dict(style.fields)
    for name, message in _complaints(response_body):
        hint = next(
            (schema for word, schema in _HINTS.items() if re.search(word, message, re.I)), None
        )
        if name not in (sent or ()):
            if _MISSING.search(message) and name not in fields:
                fields[name] = guess_schema(name)
        elif hint is not None and style.fields.get(name) != hint:
            fields[name] = hint
        else:
            fields[name] = None
    return None if fields == style.fields else replace(style, fields=fields)


def _next_file_type(style: RequestStyle, response_body: object) -> str:
    """Return the type of upload to try after a response that refuses a file's name or content, or "".

    If the response names types that it wants, only those are tried.
    """
    text = response_body if isinstance(response_body, str) else json.dumps(response_body)
    if len(text) >= TEXT_MAX or not _REFUSED_FILE.search(text):
        return ""
    tried = ("txt", *style.file_types)
    message = re.sub(rf"\w\.{tried[-1]}\b", "", text.lower())  # it may repeat the file's name
    words = re.findall(r"[a-z]+", re.sub(r"images?\b", "gif", message))
    named = [name for name in SAMPLE_FILES if name in words and name != "txt"]
    return next((name for name in named or SAMPLE_FILES if name not in tried), "")


def _complaints(body: object) -> Iterator[tuple[str, str]]:
    """Yield the name of each field that an error mentions, with the message."""
    if isinstance(body, str) and len(body) < TEXT_MAX:
        for names in _NAMED_IN_TEXT.findall(html.unescape(body)):
            yield "".join(names), body
    elif isinstance(body, list):
        for entry in body:
            yield from _complaints(entry)
    elif isinstance(body, Mapping):
        message = str(body.get("msg") or body.get("message") or body.get("description") or "")
        location = body.get("loc")
        name = body.get("field") or body.get("key") or body.get("name") or body.get("param")
        if isinstance(location, list):  # pydantic
            yield from ((str(step), message) for step in location[1:2])
        elif isinstance(name, str) and message:
            yield name.partition(".")[0], message
        else:
            for key, value in body.items():
                is_messages = isinstance(value, list) and all(
                    isinstance(entry, str) for entry in value
                )
                if is_messages and value and not _GENERAL_KEYS.fullmatch(key):
                    yield key, " ".join(value)
                else:
                    yield from _complaints(value)
