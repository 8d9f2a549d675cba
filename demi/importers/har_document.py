"""Derive an API document from recorded traffic, so that a HAR file can supply the requests of a search.

Each successful request becomes an operation with its recorded values as examples. Identifiers in paths become
parameters, because a fresh application has other rows. Recorded cookies and tokens are not used.
"""

from __future__ import annotations

import json
import re
from collections import Counter
from collections.abc import Mapping
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl, unquote, urlsplit

from demi.core.errors import TraceError
from demi.importers.api_check import METHODS
from demi.importers.recording import reason

_IDENTIFIER = re.compile(r"\d+|[0-9a-fA-F-]{16,}|(?=.*\d)(?=.*[a-zA-Z])\w{20,}")
_ASSET = re.compile(r"\.(js|css|map|png|jpe?g|gif|svg|ico|webp|woff2?|ttf)$")
_SECRET_FIELD = re.compile(r"csrf|xsrf|authenticity|nonce", re.I)
_TYPES = {bool: "boolean", int: "integer", float: "number", str: "string"}


def document_from_har(archive: Any, path: Path, host: str = "") -> dict[str, object]:
    """Return the OpenAPI document of the requests to one host.

    Without `host`, that is the only host that received writing requests. Raises TraceError otherwise.
    """
    try:
        entries = [
            entry
            for entry in archive["log"]["entries"]
            if entry["request"]["method"].lower() in METHODS
            and 0 < int(entry["response"]["status"]) < 400
        ]
        host = _select_host(entries, path, host)
        paths: dict[str, dict[str, object]] = {}
        for entry in entries:
            url = urlsplit(entry["request"]["url"])
            if url.netloc == host and not _ASSET.search(url.path):
                template, operation = _operation(entry)
                paths.setdefault(template, {}).setdefault(
                    entry["request"]["method"].lower(), operation
                )
    except (AttributeError, KeyError, TypeError, ValueError, OverflowError) as error:
        raise TraceError(f"this is not a HAR file: {reason(error)}", where=str(path)) from None
    return {"openapi": "3.1.0", "paths": paths}


def _select_host(entries: list[Any], path: Path, wanted: str) -> str:
    """Return the host whose requests to use: the `wanted` one, or the only one that received writes."""
    requests = [entry["request"] for entry in entries]
    hosts = Counter(urlsplit(request["url"]).netloc for request in requests)
    if wanted:
        found = [host for host in hosts if wanted in (host, host.rpartition(":")[0])]
    else:
        written = (request["url"] for request in requests if request["method"].upper() != "GET")
        found = sorted({urlsplit(url).netloc for url in written}) or list(hosts)
    if len(found) == 1:
        return str(found[0])
    if not hosts:
        raise TraceError("the recording has no successful request", where=str(path))
    listed = ", ".join(f"{host} ({count})" for host, count in hosts.most_common(8))
    problem = (
        f"there is not exactly one host called {wanted}"
        if wanted
        else "it has requests to several hosts"
    )
    raise TraceError(
        f"{problem}; its hosts are {listed}",
        where=str(path),
        remedy=f"select the application: --host {hosts.most_common(1)[0][0]}",
    )


def _operation(entry: Mapping[str, Any]) -> tuple[str, dict[str, object]]:
    """Derive (path template, OpenAPI operation) from one recorded request."""
    url = urlsplit(entry["request"]["url"])
    segments = (url.path or "/").split("/")
    parameters = list[dict[str, Any]]()
    for index, segment in enumerate(segments):
        if _IDENTIFIER.fullmatch(segment):
            owner = re.sub(r"\W", "_", segments[index - 1].strip("{}")).removesuffix("s")
            name = f"{owner}_id" if owner else "id"
            schema = _schema(int(segment) if segment.isdecimal() else unquote(segment))
            parameters.append({"name": name, "in": "path", "required": True, "schema": schema})
            segments[index] = f"{{{name}}}"
    for name, value in parse_qsl(url.query):
        parameters.append({"name": name, "in": "query", "required": True, "schema": _schema(value)})
    operation: dict[str, object] = {"parameters": parameters}
    if sent := entry["request"].get("postData"):
        media_type = str(sent.get("mimeType") or "").partition(";")[0].strip().lower()
        schema = _body_schema(media_type, sent)
        operation["requestBody"] = {"content": {media_type or "text/plain": {"schema": schema}}}
    return "/".join(segments), operation


def _body_schema(media_type: str, sent: Mapping[str, Any]) -> dict[str, object]:
    """Derive a JSON schema from a recorded request body, leaving out CSRF fields."""
    text = sent.get("text") or ""
    if "form" in media_type:
        pairs = [(field["name"], field.get("value", "")) for field in sent.get("params") or ()]
        pairs = pairs or (parse_qsl(text, True) if "urlencoded" in media_type else [])
        return _schema({name: value for name, value in pairs if not _SECRET_FIELD.search(name)})
    try:
        return _schema(json.loads(text))
    except ValueError:
        return _schema(text)


def _schema(value: Any) -> dict[str, object]:
    """Return a schema with the shape of a recorded value, and with its parts as examples."""
    if isinstance(value, dict):
        properties = {name: _schema(entry) for name, entry in value.items()}
        return {"type": "object", "properties": properties, "required": list(value)}
    if isinstance(value, list):
        return {"type": "array", "items": _schema(value[0])} if value else {"const": []}
    if value is None:
        return {"const": None}
    return {"type": _TYPES[type(value)], "examples": [value]}
