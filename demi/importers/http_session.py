"""Turn the requests of a scenario into HTTP messages, and remember what later requests need.

A request is a JSON object, which traces store. Besides `operation`, `method` and `path` it may have:

- `headers`, `cookies`, `host` and `body`, in which values may be references (`references.py`);
- `form`, the encoding of a body that is not plain JSON, and `files`, its fields that are uploads;
- `file_type`, the key in `SAMPLE_FILES` of these uploads, if they are not text files;
- `user`, the number of the user who sends it, and `login` if its response logs that user in;
- `page`, `submit`, `follow` and `csrf`, with which the user acts as a browser (`browser.py`);
- `made` if it was recorded. It is then sent as it was, except for the words that the server had generated.

Each backend has its own way of sending the messages.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import quote, urlencode

from demi.history.serial import ServiceRequest
from demi.importers.browser import Browser
from demi.importers.references import Responses

WORD = r"[\w.~+-]+"
BOUNDARY = "part-of-a-form"
MULTIPART = "multipart/form-data"
SAMPLE_FILES = {
    "txt": ("text/plain", "{text}"),
    "gif": ("image/gif", "GIF89a\1\0\1\0\0\0\0,\0\0\0\0\1\0\1\0\0\2\2D\1\0;"),
    "zip": ("application/zip", "PK\5\6" + "\0" * 18),
    "csv": ("text/csv", "name\r\n{text}\r\n"),
    "json": ("application/json", '{{"name": "{text}"}}'),
}
"""The media type and content of an upload, by its extension. The image has one pixel and the archive is
empty. All are ASCII, because traces store requests as text.
"""

WordPlace = Sequence[Any]
"""The keys and indexes that lead to a string or number, followed by the index of a word in it.

In a request it begins with `path`, `headers` or `body`. In responses it begins with the number of the
request, followed by `headers` or `body`."""


def words(text: str) -> list[str]:
    """Return the parts of a text, link or header that may be identifiers."""
    return re.findall(WORD, text)


def word_at(value: Any, place: WordPlace) -> str | None:
    """Return the identifier at a location in a request or response, or None if there is none."""
    *path, index = place
    for step in path:
        try:
            value = value[step]
        except KeyError, IndexError, TypeError:
            return None
    found = [] if value is None or isinstance(value, bool) else words(str(value))
    return found[index] if index < len(found) else None


@dataclass(slots=True)
class HttpSession:
    """Builds the HTTP requests of one run, filling in the cookies, tokens and ids from earlier responses."""

    _responses: Responses = field(default_factory=Responses)
    _browsers: dict[int, Browser] = field(default_factory=dict)
    _recorded: dict[int, Mapping[str, object]] = field(default_factory=dict)

    def build_request(self, request: ServiceRequest) -> tuple[str, str, dict[str, str], bytes]:
        """Return the method, path, headers and body of a request, with its references resolved."""
        request = self._repeat(request) if "made" in request else self._complete(request)
        headers = dict(request["headers"])
        path = quote(str(request["path"]), safe="/?&=%+:@,;$!*'()~")
        if "body" not in request:
            return request["method"], path, headers, b""
        headers["content-type"], body = _encode_body(request)
        return request["method"], path, headers, body

    def record_response(
        self,
        request: ServiceRequest,
        status: int,
        headers: Mapping[str, str],
        body: bytes,
        number: int | None = None,
    ) -> object:
        """Record a response and return its content. `number` is the position of a setup request."""
        try:
            content = json.loads(body) if body else None
        except ValueError:
            content = body.decode("utf-8", "replace")
        if 300 <= status < 400:
            content = {"location": headers.get("location", "")}
        if number is not None and "made" in request:
            self._recorded[number] = {"headers": headers, "body": content}
        elif number is not None:
            sent = self._complete(request)
            self._browser(request).record(sent, headers, content)
            if request.get("page") and isinstance(content, str) and status < 400:
                content = None  # only the browser needs the markup, which would fill the trace
            self._responses.exchanges[number] = {"body": None, **sent}, content
        return content

    def _browser(self, request: ServiceRequest) -> Browser:
        """Return the browser state of the user who makes a request."""
        return self._browsers.setdefault(request.get("user", 0), Browser())

    def _complete(self, request: ServiceRequest) -> ServiceRequest:
        """Resolve the references of a generated request, and add what its user's browser would."""
        parts = ("path", "body", "headers", "cookies")
        resolved = {
            name: self._responses.resolve(request[name]) for name in parts if name in request
        }
        return self._browser(request).complete({**request, **resolved})

    def _repeat(self, request: ServiceRequest) -> ServiceRequest:
        """Replace the identifiers that the recorded server generated by those of the running one."""
        repeated: Any = json.loads(json.dumps(request))
        for (*path, last, index), source in request["made"]:
            word = word_at(self._recorded, source)
            if word is None:
                continue  # this server responds differently, so the recorded word is as good as any
            owner = repeated
            for step in path:
                owner = owner[step]
            old = owner[last]
            if isinstance(old, str):
                begin, end = [match.span() for match in re.finditer(WORD, old)][index]
                owner[last] = f"{old[:begin]}{word}{old[end:]}"
            else:
                owner[last] = int(word) if word.isdecimal() else word
        return dict(repeated)


def _encode_body(request: ServiceRequest) -> tuple[str, bytes]:
    """Return (content type, bytes) for a request's body as JSON, a form or text."""
    body = request["body"]
    encoding = request.get("form") or "application/json"
    if encoding in (MULTIPART, "multipart"):
        files = request.get("files", ())
        if encoding == "multipart":  # recordings have one part per field
            body = {
                name: value[:1] if name in files and isinstance(value, list) else [value]
                for name, value in body.items()
            }
        return f"{MULTIPART}; boundary={BOUNDARY}", _multipart(
            body, files, request.get("file_type", "txt")
        )
    if encoding == "urlencoded":
        return "application/x-www-form-urlencoded", urlencode(body, doseq=True).encode()
    return encoding, (json.dumps(body) if "json" in encoding else str(body)).encode()


def _multipart(body: Mapping[str, object], files: Sequence[str], file_type: str) -> bytes:
    """Encode fields as a multipart form, sending those named in `files` as files of the given type."""
    lines = []
    for name, values in body.items():
        header = f'content-disposition: form-data; name="{name}"'
        content = "{text}"
        if name in files:
            media_type, content = SAMPLE_FILES[file_type]
            header += f'; filename="{name}.{file_type}"\r\ncontent-type: {media_type}'
        for value in values if isinstance(values, list) else [values]:
            lines += [f"--{BOUNDARY}", header, "", content.format(text=value)]
    return "\r\n".join([*lines, f"--{BOUNDARY}--", ""]).encode()
