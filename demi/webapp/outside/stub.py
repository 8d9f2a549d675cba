"""Answer an application's outgoing HTTP requests and mail, and record them as effects.

This module uses only the standard library, because it also runs in the application's interpreter.
"""

from __future__ import annotations

import json
import re
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from email import message_from_bytes, policy
from fnmatch import fnmatchcase
from hashlib import sha256
from typing import Any, NamedTuple
from urllib.parse import parse_qsl, urlsplit

SAFE_METHODS = "GET", "HEAD", "OPTIONS"
MAIL = "mail"
ID_PLACEHOLDER = "{id}"
"""In a configured response, this stands for an id that is different for each call."""
_IDEMPOTENCY_HEADER = re.compile(r"idempoten(cy|ce)[-_]?(key|token)|paypal-request-id")
_IDEMPOTENCY_FIELD = re.compile(r"idempoten(cy|ce)_?(key|token)|client_?(request_?)?token", re.I)
_TOKEN_ENDPOINT = re.compile(r"oauth.*/(access_)?token$|^(/connect)?/token$")
_ID_SEGMENT = re.compile(r"(?<=/)(?!v\d+(?:/|$))[^/]*\d[^/]*|(?<=/)[^/]{24,}")
_ID_FIELDS = (
    "id",
    "reference",
    "transaction_id",
    "charge_id",
    "payment_id",
    "message_id",
    "receipt",
    "token",
    "access_token",
)


class Response(NamedTuple):
    """An HTTP response of the stub."""

    status: int
    headers: Mapping[str, str]
    body: bytes


class Call(NamedTuple):
    """An outgoing request that changes something at its receiver."""

    destination: str
    """The method and the host."""
    name: str
    """The same with the path, in which ids are masked."""
    key: str
    """What makes its receiver carry it out only once, or ""."""


class LostResponseError(Exception):
    """The stub has carried out a call, whose response must not reach the caller."""


@dataclass(frozen=True, slots=True)
class StubRule:
    """A response that the user has configured. Method, host and path are shell patterns."""

    method: str
    host: str
    path: str
    status: int = 200
    headers: Mapping[str, str] = field(default_factory=dict)
    body: str = ""
    is_effect: bool | None = None
    """Whether matching calls are compared. By default, all but GET, HEAD and OPTIONS are."""
    location: str = ""
    """The file, and where known the line, that defines the rule."""

    def matches(self, method: str, host: str, path: str) -> bool:
        """Return whether this rule answers a request."""
        pairs = (method, self.method), (host, self.host), (path, self.path)
        return all(fnmatchcase(value, pattern) for value, pattern in pairs)


class Stub:
    """Stands for all external HTTP and mail services of one run, and records what they receive.

    Args:
        rules: The configured responses, of which the first that matches is used.
        salt: Makes the generated ids differ from those of other runs.
    """

    def __init__(self, rules: Sequence[StubRule] = (), salt: str = "") -> None:
        """Create a stub that answers by `rules`, or else with a default response. `salt` varies the ids
        that it generates.
        """
        self.messages: dict[str, list[dict[str, Any]]] = {}
        """The effects so far, by destination: `POST api.example.com`, or `mail`."""
        self.default_destinations: set[str] = set()
        """The destinations that were answered without a rule."""
        self.used_rules: set[str] = set()
        """The locations of the rules that have answered."""
        self._rules = rules
        self._salt = salt
        self._calls = Counter[str]()
        self._replies: dict[tuple[str, str, str], Response] = {}

    def begin_again(self, messages: dict[str, list[dict[str, Any]]], salt: str) -> None:
        """Begin another run with the given messages. Idempotency keys are forgotten."""
        self.messages = messages
        self._salt = salt
        self._calls.clear()
        self._replies.clear()

    def respond(
        self, method: str, url: str, headers: Mapping[str, str], body: bytes, label: str = ""
    ) -> Response:
        """Answer one HTTP request. Raises LostResponseError if `before_call` asks for that.

        Args:
            method: The method in upper case.
            url: The whole URL.
            headers: The headers, with names in lower case.
            body: The content.
            label: Identifies the incoming request that makes this call. Generated ids depend on it
                rather than on the order of all calls, so they are the same in every order.
        """
        parts = urlsplit(url)
        host = parts.hostname or ""
        path = parts.path or "/"
        key = next(
            (value for name, value in headers.items() if _IDEMPOTENCY_HEADER.search(name)), ""
        )
        rule = next((rule for rule in self._rules if rule.matches(method, host, path)), None)
        content = _decode_body(headers.get("content-type", ""), body)
        destination = f"{method} {host}"
        is_effect = method not in SAFE_METHODS and not _TOKEN_ENDPOINT.search(path)
        is_recorded = is_effect if rule is None or rule.is_effect is None else rule.is_effect
        query = {"query": dict(parse_qsl(parts.query))} if parts.query else {}
        message = {"path": path, **query, "body": content}
        call = call_of(destination, message)
        is_lost = is_recorded and self.before_call(call._replace(key=key or call.key))
        if (
            key and (host, path, key) in self._replies
        ):  # as a provider does, without a second effect
            return _deliver(self._replies[host, path, key], is_lost)
        if is_recorded:
            self.record(call._replace(key=key), message)
        # A read gives the same result each time, and so does a call with an idempotency key.
        new_id = self._make_id(url + key) if key or not is_effect else self._next_id(label)
        if rule is None:
            self.default_destinations.add(destination)
            response = _default_response(path, content, new_id)
        else:
            self.used_rules.add(rule.location)
            text = rule.body.replace(ID_PLACEHOLDER, new_id)
            fields = {
                name: value.replace(ID_PLACEHOLDER, new_id) for name, value in rule.headers.items()
            }
            response = Response(rule.status, fields, text.encode())
        if key:
            self._replies[host, path, key] = response
        return _deliver(response, is_lost)

    def before_call(self, call: Call) -> bool:
        """Take notice of a call that is about to be carried out, and return whether to lose its response."""
        return False

    def record(self, call: Call, message: dict[str, Any]) -> None:
        """Record a call as an effect."""
        self.messages.setdefault(call.destination, []).append(message)

    def deliver_mail(self, sender: str, recipients: Sequence[str], data: bytes) -> None:
        """Record one mail. Its date, message id and MIME boundaries are left out."""
        message = message_from_bytes(data, policy=policy.default)
        parts = [
            _as_text(part.get_payload(decode=True))
            for part in message.walk()
            if not part.is_multipart()
        ]
        self.default_destinations.add(MAIL)
        self.messages.setdefault(MAIL, []).append(
            {
                "from": sender,
                "to": sorted(recipients),
                "subject": str(message.get("subject", "")),
                "body": "\n".join(parts).strip(),
            }
        )

    def _next_id(self, label: str) -> str:
        """Return a new deterministic id for the next call made under this request label."""
        self._calls[label] += 1
        return self._make_id(f"{label}/{self._calls[label]}")

    def _make_id(self, source: str) -> str:
        """Return an id such as `stub_3f2a...`, derived from `source` and the run's salt."""
        return "stub_" + sha256(f"{self._salt}/{source}".encode()).hexdigest()[:16]


def _deliver(response: Response, is_lost: bool) -> Response:
    """Return a response, or raise LostResponseError."""
    if is_lost:
        raise LostResponseError
    return response


def call_of(destination: str, message: Mapping[str, Any]) -> Call:
    """Describe a recorded call. A field can make it harmless to repeat, and so do PUT and DELETE."""
    path = message["path"]
    content = message["body"]
    fields = content.items() if isinstance(content, dict) else ()
    keys = [str(value) for name, value in fields if _IDEMPOTENCY_FIELD.fullmatch(name) and value]
    keys += [path] * destination.startswith(("PUT ", "DELETE "))
    return Call(destination, destination + _ID_SEGMENT.sub("{id}", path), "".join(keys[:1]))


def _default_response(path: str, content: object, new_id: str) -> Response:
    """Return a success that repeats the request's fields and adds those that clients usually read."""
    resource = re.sub(r"\W", "_", path.rstrip("/").rpartition("/")[2]).removesuffix("s")
    ids = dict.fromkeys((*_ID_FIELDS, f"{resource}_id"), new_id)
    # Output masks the value of `access_token` wherever it occurs, which must not hide the other ids.
    ids["access_token"] = "stub_" + sha256(new_id.encode()).hexdigest()[:16]
    flags = dict.fromkeys(("ok", "success", "paid", "approved", "valid"), True)
    echoed = content if isinstance(content, dict) else {}
    data = {**ids, **flags, "expires_in": 3600, **echoed, "id": new_id, "status": "succeeded"}
    return Response(200, {"content-type": "application/json"}, json.dumps(data).encode())


def _decode_body(content_type: str, body: bytes) -> object:
    """Decode a request body as multipart, JSON, a form or text, for recording."""
    if content_type.startswith("multipart/"):
        head = f"content-type: {content_type}\r\n\r\n".encode("latin1", "replace")
        parts = message_from_bytes(head + body).walk()
        return {
            str(part.get_param("name", "", "content-disposition")): _as_text(
                part.get_payload(decode=True)
            )
            for part in parts
            if not part.is_multipart()
        }
    text = _as_text(body)
    try:
        return json.loads(text)
    except (ValueError, RecursionError):
        is_form = "x-www-form-urlencoded" in content_type and "=" in text
        return _decode_form(text) if is_form else text


def _decode_form(text: str) -> dict[str, str]:
    """Decode a URL-encoded form, joining the values of repeated fields with commas."""
    fields: dict[str, str] = {}
    for name, value in parse_qsl(text, keep_blank_values=True):
        fields[name] = f"{fields[name]},{value}" if name in fields else value
    return fields


def _as_text(data: object) -> str:
    """Decode bytes as UTF-8, or describe them by their size and hash."""
    if not isinstance(data, bytes):
        return ""
    try:
        return data.decode()
    except UnicodeDecodeError:
        return f"{len(data)} bytes, sha256 {sha256(data).hexdigest()[:32]}"
