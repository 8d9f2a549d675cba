"""Recordings of HTTP requests (HAR 1.2, as browsers, mitmproxy and Playwright save them).

What a service made up in an answer (a token, a uuid, the number of a row) stands in later requests.  When
started afresh, it makes up others, so each request says under `made` where such a word comes from; see
`demi/importers/http_session.py`.

`demi import` makes messages of them, whatever they are; only who sends them again needs them whole.

Not here: judging them (`demi/history/request_history.py`).
"""

from __future__ import annotations

import base64
import binascii
import json
import re
from collections.abc import Iterator, Mapping, Sequence
from datetime import UTC, datetime, timedelta
from typing import Any
from urllib.parse import parse_qsl, urlsplit

from demi.core.errors import TraceError
from demi.history.request_history import AnsweredRequest
from demi.history.serial import HttpResult
from demi.importers.http_session import WORD, HttpSession, WordPlace, words
from demi.importers.json_formats import read_json
from demi.importers.recording import ImportedRecording, Notes, reason
from demi.importers.references import NAMED
from demi.importers.spans import SERVER, Span, messages

_BEGIN = re.compile(r'\s*\{\s*"log"\s*:\s*\{')
_OWN = re.compile(
    r":|(host|connection|content-length|content-type|accept-encoding|te|expect)$|transfer-"
)
"""The headers that describe a connection or body, which a client sets itself when it repeats a request."""
_FORMS = {"application/x-www-form-urlencoded": "form", "multipart/form-data": "multipart"}
MILLISECOND = timedelta(milliseconds=1)


def is_archive(text: str) -> bool:
    """Return whether a text starts like a HAR file."""
    return _BEGIN.match(text) is not None


def read_archive(text: str) -> tuple[list[AnsweredRequest], float]:
    """Return a HAR file's requests in the order sent, and the time of the first in seconds since 1970.

    Raises TraceError if a request cannot be repeated or lacks its time or content, or if the requests
    went to several servers.
    """
    notes = Notes()
    [value, *_] = read_json(text, notes)
    log = value.get("log") if isinstance(value, Mapping) else None
    entries = log.get("entries") if isinstance(log, Mapping) else None
    if not isinstance(entries, list) or not entries:
        raise TraceError("the file contains no HTTP request")
    if not notes.whole:
        raise TraceError(
            notes[0], remedy="record it again, because the missing requests may explain the others"
        )
    timed = []
    for number, entry in enumerate(entries, 1):
        try:
            timed.append((*_times(entry, number), number, entry))
        except (AttributeError, KeyError, TypeError, ValueError, OverflowError) as error:
            raise TraceError(
                f"request {number} is not a valid HAR entry: {reason(error)}"
            ) from None
    servers = sorted(
        {urlsplit(str(timed_entry[3]["request"]["url"])).netloc for timed_entry in timed}
    )
    if len(servers) > 1:
        what = f"requests to {len(servers)} servers: {', '.join(servers)}"
        raise TraceError(what[:300], remedy="keep only the requests to one service")
    timed.sort(key=lambda timed_entry: timed_entry[:3])
    begin = timed[0][0] - MILLISECOND  # as 0 means never
    said = _MadeUp()
    found = []
    for index, (sent, answered, number, entry) in enumerate(timed):
        try:
            request = _request(entry["request"])
            answer, headers = _answer(entry, request)
            status = int(entry["response"]["status"])
        except (AttributeError, KeyError, TypeError, ValueError) as error:
            raise TraceError(
                f"request {number} is not a valid HAR entry: {reason(error)}"
            ) from None
        request |= {"at": index, "made": said.of(request, sent)}
        request["operation"] = f"{request['method']} {_template(request)}"
        said.add(request, answer, headers, answered)
        begun, ended = (
            round((moment - begin) / timedelta(microseconds=1)) for moment in (sent, answered)
        )
        told = HttpResult(
            request["operation"],
            status,
            answer,
            begun,
            ended if status > 0 else 0,
            as_asked(request),
        )
        found.append(AnsweredRequest(request, told))
    return found, timed[0][0].timestamp()


def read_har(text: str) -> ImportedRecording:
    """Import a HAR file's requests as calls from outside; raise TraceError if it has none."""
    notes = Notes()
    [value, *_] = read_json(text, notes)
    log = value.get("log") if isinstance(value, Mapping) else None
    entries = log.get("entries") if isinstance(log, Mapping) else None
    spans = []
    for number, entry in enumerate(entries if isinstance(entries, list) else (), 1):
        try:
            spans.append(_span(entry, number))
        except TraceError as error:
            notes.add(f"{error.what}; it is left out")
        except (AttributeError, KeyError, TypeError, ValueError, OverflowError) as error:
            notes.add(f"request {number} is left out: {reason(error)}")
    if not spans:
        raise notes.nothing("HTTP request")
    return messages(spans, notes)


def _span(entry: Mapping[str, Any], number: int) -> Span:
    """Convert a HAR entry to a server span."""
    sent, answered = _times(entry, number)
    asked = entry["request"]
    said = entry["response"]
    url = urlsplit(str(asked["url"]))
    status = int(said["status"])
    facts = {"http.method": str(asked["method"]).upper(), "url.path": url.path or "/"}
    start, end = (
        (moment - BEGIN) // timedelta(microseconds=1) * 1000 for moment in (sent, answered)
    )
    return Span(
        ("", str(number)),
        None,
        url.netloc or "service",
        "",
        SERVER,
        start,
        end,
        f"request {number}",
        facts | ({"http.status_code": status} if status > 0 else {}),
        status <= 0,
        asked=_content(asked.get("postData")),
        answered=_content(said.get("content")),
    )


BEGIN = datetime(1970, 1, 1, tzinfo=UTC)


def _content(recorded: Any) -> dict[str, object]:
    """Return `{"body": ...}` with a recorded body as JSON or text, or {} if none was recorded."""
    text = recorded.get("text") if isinstance(recorded, Mapping) else None
    if not text or recorded.get("encoding"):
        return {}
    try:
        return {"body": json.loads(text)}
    except ValueError:
        return {"body": text}


def as_asked(request: Mapping[str, object]) -> str:
    """Format a request for display, shortening long generated identifiers."""
    body = f" {json.dumps(request['body'], ensure_ascii=False)}" if "body" in request else ""
    whole = f"{request['method']} {request['path']}{body}"
    return re.sub(r"(?=[\w-]*\d)([\w-]{6})[\w-]{14,}", r"\1…", whole)


def _times(entry: Mapping[str, object], number: int) -> tuple[datetime, datetime]:
    """Return when a HAR entry's request was sent, and the latest time its response can have arrived."""
    begin = entry.get("startedDateTime")
    lasted = entry.get("time")
    if (
        not isinstance(begin, str)
        or isinstance(lasted, bool)
        or not isinstance(lasted, int | float)
        or lasted < 0
    ):
        raise TraceError(
            f"request {number} has no time, so its order relative to the others is unknown",
            remedy="each entry needs `startedDateTime` and `time`, as browsers and mitmproxy write them",
        )
    sent = datetime.fromisoformat(begin)
    sent = sent if sent.tzinfo else sent.replace(tzinfo=UTC)
    coarse = re.search(r"\.\d{4}", begin) is None  # a beginning may have been cut to milliseconds
    return sent, sent + timedelta(milliseconds=lasted) + (MILLISECOND if coarse else timedelta())


def _request(asked: Mapping[str, Any]) -> dict[str, Any]:
    """Convert the request of a HAR entry to a scenario request; raise TraceError if that is impossible."""
    url = urlsplit(asked["url"])
    method = asked["method"].upper()
    path = url.path or "/"
    request: dict[str, object] = {
        "method": method,
        "path": f"{path}?{url.query}" if url.query else path,
        "headers": {"host": url.netloc}
        | {
            name.lower(): " ".join(value.split())
            for name, value in _headers(asked)
            if not _OWN.match(name.lower())
        },
    }
    sent = asked.get("postData") or {}
    text = sent.get("text") or ""
    kind = str(sent.get("mimeType") or "").partition(";")[0].strip().lower()
    if kind in _FORMS:
        pairs = [
            (parameter["name"], parameter.get("value", ""))
            for parameter in sent.get("params") or ()
        ]
        if not pairs and kind == "multipart/form-data" and text:
            raise TraceError(f"the form of {method} {path} is recorded without its fields")
        request["body"], request["form"] = dict(pairs or parse_qsl(text, True)), _FORMS[kind]
    elif text:
        try:
            request["body"] = json.loads(text)
        except ValueError:
            what = f"{method} {path} sends {kind or 'something'} that is neither JSON nor a form"
            raise TraceError(
                what, remedy="leave out that request if nothing depends on it"
            ) from None
    return request


def _template(request: Mapping[str, Any]) -> str:
    """Return a request's path with `{id}` in place of numbers and server-generated identifiers."""
    path = request["path"].partition("?")[0]
    for *where, nth in reversed(request["made"]):
        if where == ["path"] and nth < len(words(path)):
            begin, end = [match.span() for match in re.finditer(WORD, path)][nth]
            path = f"{path[:begin]}{{id}}{path[end:]}"
    return re.sub(r"(?<=/)\d+(?=/|$)", "{id}", path)


def _headers(message: Mapping[str, Any]) -> list[tuple[str, str]]:
    """Return the headers of a HAR request or response as (name, value) pairs."""
    return [(str(header["name"]), str(header["value"])) for header in message.get("headers") or ()]


def _answer(entry: Mapping[str, Any], request: Mapping[str, Any]) -> tuple[object, dict[str, str]]:
    """Return the decoded content and the headers of a HAR entry's response."""
    said = entry["response"]
    content = said.get("content") or {}
    text = content.get("text")
    if text is None and (content.get("size") or 0) > 0 and request["method"] != "HEAD":
        raise TraceError(
            f"the response to {request['method']} {request['path']} was recorded without its content",
            remedy="save the recording with content",
        )
    body = (text or "").encode()
    if content.get("encoding") == "base64":
        try:
            body = base64.b64decode(body, validate=True)
        except binascii.Error as error:
            raise ValueError(f"its content is not valid base64: {error}") from None
    headers: dict[str, str] = {}
    for given, value in _headers(said):
        name = given.lower()
        headers[name] = f"{headers[name]}\n{value}" if name in headers else value
    return HttpSession().record_response(request, int(said["status"]), headers, body), headers


class _MadeUp:
    """Tracks the identifiers that a service has generated in its responses: long tokens and row ids."""

    def __init__(self) -> None:
        self._words: dict[str, tuple[datetime, WordPlace]] = {}
        self._numbers: dict[tuple[str, str], list[tuple[datetime, WordPlace]]] = {}
        self._asked: set[str] = set()

    def of(self, request: Mapping[str, object], sent: datetime) -> list[list[WordPlace]]:
        """Return a pair [place in the request, place in an earlier response] for each server-generated
        identifier that the request uses.
        """
        found: list[list[WordPlace]] = []
        parts = {name: request[name] for name in ("path", "headers", "body") if name in request}
        for path, value in leaves(parts):
            there = [] if isinstance(value, bool) else words(str(value))
            for nth, word in enumerate(there):
                place = self._place(word, _object_kind(path, there, nth), sent)
                if place is not None:
                    found.append([[*path, nth], place])
            self._asked.update(there)
        return found

    def _place(self, word: str, thing: str, sent: datetime) -> WordPlace | None:
        """Return where a response before `sent` generated this word, or None."""
        if word in self._words:
            answered, place = self._words[word]
            return place if answered <= sent else None
        rows = self._numbers.get((thing, word), ())
        return next((place for answered, place in reversed(rows) if answered <= sent), None)

    def add(
        self,
        request: Mapping[str, Any],
        answer: object,
        headers: Mapping[str, str],
        answered: datetime,
    ) -> None:
        """Record the identifiers that a response contains."""
        told = {name: headers[name] for name in ("set-cookie", "location") if name in headers}
        asked = [word for word in words(request["operation"])[1:] if word != "id"]
        for path, value in leaves({"headers": told, "body": answer}):
            if isinstance(value, bool):
                continue
            for nth, word in enumerate(words(str(value))):
                place = [request["at"], *path, nth]
                if len(word) >= LONG and re.search(r"\d", word) and word not in self._asked:
                    self._words.setdefault(word, (answered, place))
                elif (
                    word.isdecimal() and request["method"] == "POST" and NAMED.search(str(path[-1]))
                ):
                    thing = _object_kind(path, [], 0) or (_stem(asked[-1]) if asked else "")
                    self._numbers.setdefault((thing, word), []).append((answered, place))


LONG = 8  # letters and digits, from which on a word is no name that people give


def _object_kind(path: Sequence[object], there: Sequence[str], nth: int) -> str:
    """Return the kind of object that a number identifies: `item` for `/items/3` or `{"item_id": 3}`."""
    if path == ("path",):
        before = there[nth - 1] if nth else ""
        return _stem(re.sub(NAMED, "", before) or before)
    name = str(path[-1])
    return _stem(re.sub(NAMED, "", name)) if path[0] == "body" and NAMED.search(name) else ""


def _stem(word: str) -> str:
    """Return a word in lower case without its plural `s`."""
    return word.lower().rstrip("s")


def leaves(
    value: object, path: tuple[object, ...] = ()
) -> Iterator[tuple[tuple[object, ...], object]]:
    """Yield (path, value) for each non-null scalar in a JSON value."""
    if isinstance(value, Mapping):
        for name, child in value.items():
            yield from leaves(child, (*path, name))
    elif isinstance(value, list):
        for index, child in enumerate(value):
            yield from leaves(child, (*path, index))
    elif value is not None:
        yield path, value
