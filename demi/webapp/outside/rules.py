"""Read the responses that a project gives the stub: from TOML, an OpenAPI document or a HAR file."""

from __future__ import annotations

import base64
import glob
import json
import os
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from demi.core.errors import UsageError
from demi.core.text_files import read_text
from demi.core.toml_files import TomlFile, find_pyproject
from demi.importers.har import is_archive
from demi.importers.openapi import read_document, read_openapi
from demi.importers.recording import reason
from demi.webapp.outside.stub import StubRule

KEY = "tool.demi.stubs"
_ENTRY_KEYS = "request", "status", "headers", "json", "text", "effect"
_REQUEST = re.compile(r"([A-Z]+|\*) +(?:https?://)?([^/\s:]+)(?::\d+)?(/[^\s?]*)?")
_JSON = {"content-type": "application/json"}


def load_rules(folder: Path) -> list[StubRule]:
    """Return the rules of the files that `stubs` names in the nearest pyproject.toml.

    Raises UsageError or TraceError with the file and line of what is malformed.
    """
    project = find_pyproject(folder)
    names = project.get(KEY) if project else None
    if project is None or names is None:
        return []
    names = [names] if isinstance(names, str) else names
    where = project.locate(KEY)
    if not isinstance(names, list) or not all(isinstance(name, str) for name in names):
        remedy = 'for example stubs = ["stubs.toml", "payments.har"]'
        raise UsageError(
            "stubs must be a file name or a list of file names", where=where, remedy=remedy
        )
    for name in names:
        if not (project.path.parent / name).is_file():
            remedy = "give its path from the folder of pyproject.toml"
            raise UsageError(f"the stub file {name!r} does not exist", where=where, remedy=remedy)
    return [rule for name in names for rule in read_rules(project.path.parent / name)]


def read_rules(path: Path) -> list[StubRule]:
    """Return the rules of one file, whose format is recognized from its suffix and content."""
    if path.suffix.lower() == ".toml":
        entries = TomlFile.read(path).entries("response", _ENTRY_KEYS)
        rules = [_read_entry(table, location) for table, location in entries]
    else:
        text = read_text(path, UsageError)
        rules = _read_har(path) if is_archive(text) else _read_openapi(path, text)
    if not rules:
        raise UsageError(
            "this stub file contains no response",
            where=f"{os.path.relpath(path)}:1",
            remedy="give a TOML file with [[response]] entries, an OpenAPI 3 document or a HAR file",
        )
    return rules


def _read_entry(table: Mapping[str, Any], location: str) -> StubRule:
    """Convert one `[[response]]` table to a rule; raise UsageError with its location if it is invalid."""

    def refuse(what: str, example: str) -> UsageError:
        """Return the error for a problem with this response entry."""
        return UsageError(f"this response {what}", where=location, remedy=f"for example {example}")

    request = _REQUEST.fullmatch(str(table.get("request", "")).strip())
    if request is None:
        what = "needs a request with a method, a host and a path without a query"
        raise refuse(what, 'request = "POST api.example.com/v1/charges/*"')
    status = table.get("status", 200)
    headers = table.get("headers", {})
    if type(status) is not int or not 200 <= status <= 599:
        raise refuse("needs a status from 200 to 599", "status = 201")
    if not isinstance(headers, dict) or not all(isinstance(text, str) for text in headers.values()):
        raise refuse(
            "needs a table of strings as headers", 'headers = { location = "/charges/{id}" }'
        )
    if not isinstance(table.get("text", ""), str) or {"json", "text"} <= table.keys():
        raise refuse("needs either json or a string as text", 'json = { id = "{id}", paid = true }')
    if not isinstance(table.get("effect", True), bool):
        raise refuse("needs true or false as effect", "effect = false")
    is_json = "json" in table
    body = json.dumps(table["json"], default=str) if is_json else table.get("text", "")
    headers = {
        **(_JSON if is_json else {}),
        **{name.lower(): text for name, text in headers.items()},
    }
    method = request[1]
    host = request[2].lower()
    path = request[3] or "*"
    return StubRule(method, host, path, status, headers, body, table.get("effect"), location)


def _read_openapi(path: Path, text: str) -> list[StubRule]:
    """Return a rule for each route, with the example of its lowest status."""
    api = read_openapi(path, text)
    if api is None:
        return []
    servers = read_document(path).get("servers")
    urls = [server.get("url") for server in servers or () if isinstance(server, dict)]
    hosts = [re.match(r"(?:[^/]*//([^/:]+))?", str(url or "")) for url in urls]
    patterns = {re.sub(r"\{.*?\}", "*", host[1]).lower() for host in hosts if host and host[1]}
    rules = []
    # A literal path must come before a pattern that also matches it.
    for route in sorted(api.routes, key=lambda route: (-route.count("/"), route.count("*"))):
        method, _, pattern = route.partition(" ")
        status = min((code for code in api.routes[route] if code >= 200), default=200)
        example = api.routes[route].get(status)
        body = "" if example is None else json.dumps(example, default=str)
        rules += [
            StubRule(method, host, pattern, status, _JSON, body, None, os.path.relpath(path))
            for host in sorted(patterns) or ["*"]
        ]
    return rules


def _read_har(path: Path) -> list[StubRule]:
    """Return a rule for each recorded exchange. Path segments that look like ids match any id."""
    log = read_document(path).get("log")
    entries = log.get("entries") if isinstance(log, dict) else None
    rules = []
    for number, entry in enumerate(entries if isinstance(entries, list) else (), 1):
        try:
            url, response = urlsplit(entry["request"]["url"]), entry["response"]
            method, status = entry["request"]["method"].upper(), int(response["status"])
            content = response.get("content") or {}
            body = content.get("text") or ""
            if content.get("encoding") == "base64":
                body = base64.b64decode(body, validate=True).decode("utf-8", "replace")
            headers = {"content-type": str(content.get("mimeType") or "text/plain")}
            if response.get("redirectURL"):
                headers["location"] = str(response["redirectURL"])
        except (AttributeError, KeyError, TypeError, ValueError) as error:
            what = f"entry {number} is not a request with a response: {reason(error)}"
            raise UsageError(what, where=_locate_har_entry(path, number)) from None
        pattern = re.sub(r"(?<=/)(?!v\d+(?:/|$))[^/]*\d[^/]*", "*", glob.escape(url.path or "/"))
        if status >= 200:  # browsers record an aborted request with status 0
            location = os.path.relpath(path)
            rules.append(
                StubRule(
                    method, url.hostname or "*", pattern, status, headers, str(body), None, location
                )
            )
    return sorted(rules, key=lambda rule: (-rule.path.count("/"), rule.path.count("*")))


def _locate_har_entry(path: Path, number: int) -> str:
    """Return the file and line at which an entry of a HAR file begins."""
    text = read_text(path, UsageError)
    start = re.search(r'"entries"\s*:\s*\[\s*', text)
    position = start.end() if start else 0
    decoder = json.JSONDecoder()
    for _ in range(number - 1 if start else 0):
        end = decoder.raw_decode(text, position)[1]
        position = len(text) - len(text[end:].lstrip(", \t\r\n"))
    return f"{os.path.relpath(path)}:{text.count(chr(10), 0, position) + 1}"
