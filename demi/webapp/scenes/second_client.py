"""Repeat a test's earlier requests as a second client, so that two clients meet at a shared row.

An identical copy of a request is often refused by a guard on its own basket, and never reaches the stock.
If the second user's requests get other statuses, as when a fixture has made the first one's basket, that
user gets a copy of all rows that refer to the first instead, and only the last request is repeated.
"""

from __future__ import annotations

import json
import re
from base64 import b64decode, b64encode
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing, suppress
from typing import NamedTuple
from urllib.parse import urlsplit
from uuid import UUID

from msgspec.structs import replace

from demi.databases.model import SceneError, statement_name
from demi.racing.comparison import ID_FIELD
from demi.webapp.outside.stub import SAFE_METHODS
from demi.webapp.scenes.bodies import rewrite_fields
from demi.webapp.scenes.execution import Execution
from demi.webapp.scenes.messages import (
    FIRST_REFUSAL_STATUS,
    LOGIN,
    RETURNED,
    SIGN,
    Observation,
    Request,
    Response,
)
from demi.webapp.scenes.partners import Donor, Partner
from demi.webapp.scenes.row_edits import key_column
from demi.webapp.scenes.scene import Scene, StartState
from demi.webapp.scenes.second_user import (
    USER_CLAIM,
    OwnedRow,
    add_second_user,
    basic_credentials,
    find_user,
    names_for_registration,
    other_values,
    signed_claims,
)

SESSION = "session"
USER = "user"
OWNER = "owner"
"""What is new about the second client. The values are part of stored traces.

A `USER` repeats the test's earlier requests. An `OWNER` gets a copy of all rows of the first user instead.
"""
REPLAYED_MAX = 20
DISTINCT_LENGTH_MIN = 8
"""A value of this length means the same wherever it occurs. A shorter id needs its resource."""


class _Id(NamedTuple):
    """An id that the second client has received in place of the first one's."""

    resource: str
    old: str
    new: str


def _earlier_requests(scene: Scene) -> list[Observation]:
    """Return the requests of the test that have prepared the scene's own."""
    return [
        other
        for other in scene.neighbours
        if other.number < scene.observed.number
        and other.request.is_http
        and 0 < other.status < FIRST_REFUSAL_STATUS
        and (other.writes or other.request.method not in SAFE_METHODS)
    ]


def _cookies(request: Request) -> dict[str, str]:
    """Return the cookies that a request sends."""
    pairs = (part.strip().partition("=") for part in request.header("cookie").split(";"))
    return {name: value for name, _, value in pairs if value}


def _has_session(request: Request) -> bool:
    """Return whether a request comes with a session."""
    return any("session" in name.lower() for name in _cookies(request))


def kinds_of_client(scene: Scene, start: StartState) -> list[tuple[str, ...]]:
    """Return the second clients that are worth trying, each with those that may take its place.

    A new session of the same user shares the basket, but it is the one that can use a one-time code again.
    """
    earlier = _earlier_requests(scene)
    if not scene.observed.request.is_http:
        return []
    user = find_user(scene, start, [*earlier, scene.observed])
    if user is None and earlier and names_for_registration([*earlier, scene.observed]):
        return [(USER, SESSION)]
    opens_session = bool(earlier) and not _has_session(earlier[0].request)
    is_logged_in_first = user is not None and not (
        opens_session and _has_session(scene.observed.request)
    )
    kinds: list[tuple[str, ...]] = [(USER, OWNER)] if user is not None else []
    return [*kinds, (SESSION,)] if earlier and not is_logged_in_first else kinds


def build_second_client(scene: Scene, start: StartState, kind: str) -> tuple[StartState, Partner]:
    """Return the state after the second client's preparation, and the scene's request as it sends that.

    Raises SceneError.
    """
    own = scene.observed
    earlier = _earlier_requests(scene)
    if len(earlier) > REPLAYED_MAX and kind != OWNER:
        raise SceneError(f"its test sends more than {REPLAYED_MAX} requests before it")
    requests: list[Request] = []
    client = _SecondClient({statement_name(name) for rows in start.rows.values() for name in rows})
    with closing(Execution(scene, start, requests, (), "second")) as execution:

        def send(request: Request, status: int = RETURNED) -> Response:
            """Send a request of the second client, which must get the status that the first got."""
            requests.append(request)
            response = execution.run_alone(len(requests) - 1)
            if response.status != status and request.method == SIGN:
                raise SceneError("its token was not signed by PyJWT, python-jose or itsdangerous")
            if response.status != status:
                raise SceneError(
                    f"its {request.operation} got status {response.status}, not {status}"
                )
            client.keep_cookies(response)
            return response

        user = find_user(scene, start, [*earlier, own]) if kind != SESSION else None
        earlier = [] if kind == OWNER else earlier
        if user is not None:
            if any(("INSERT", statement_name(user.table)) in entry.writes for entry in earlier):
                client.names = {
                    user.row[name]: text for name, text in other_values(user.row).items()
                }
            else:
                client.become(add_second_user(scene, start, user, everything=kind == OWNER))
                _log_in(client, [*earlier, own], send, keeps_session=kind == OWNER)
        elif kind == USER:
            client.names = names_for_registration([*earlier, own])
        for entry in earlier:
            client.learn_ids(entry, send(client.adapt(entry.request), entry.status))
    return scene.capture(start), Partner(Donor(replace(own, request=client.adapt(own.request))))


def _log_in(
    client: _SecondClient,
    sent: Sequence[Observation],
    send: Callable[[Request], Response],
    keeps_session: bool,
) -> None:
    """Give a second user the session and the signed tokens that the first one has got from the test."""
    first = sent[0].request
    if sent[0].user and _has_session(first):
        cookies = [("cookie", first.header("cookie"))] if keeps_session else []
        send(Request("login", LOGIN, client.user_key, headers=cookies))
    # A token that an earlier response has brought comes again when that request is repeated.
    for token, claims in signed_claims(first).items():
        if changes := client.other_claims(claims):
            request = Request("signing", SIGN, token, body=json.dumps(changes).encode())
            client.names[token] = send(request).body


class _SecondClient:
    """The cookies, names and ids in which the second client differs from the first."""

    def __init__(self, tables: set[str]) -> None:
        self.names: dict[str, str] = {}
        self.user_key = ""
        self._tables = {_stem(table.rpartition("_")[2]) for table in tables}
        self._jar: dict[str, str] = {}
        self._ids: list[_Id] = []

    def become(self, copies: Sequence[OwnedRow]) -> None:
        """Send the following requests as another user, whose row is the first of these."""
        for entry in copies:
            assert entry.copy is not None
            resource = "user" if entry is copies[0] else _stem(entry.table.rpartition("_")[2])
            for column, new in entry.copy.items():
                old = entry.row[column]
                if column == key_column(entry.row) and column not in entry.parents:
                    self._ids.append(_Id(resource, str(old), str(new)))
                if isinstance(old, str) and old != new:
                    self.names[old] = new
                    if re.fullmatch("[0-9a-f]{64}", old + new):  # SQLite stores UUIDs like this.
                        self.names[str(UUID(old))] = str(UUID(new))
        self.user_key = next(entry.new for entry in self._ids if entry.resource == "user")

    def other_claims(self, claims: Mapping[str, object]) -> dict[str, object]:
        """Return those claims of a signed token that are different for this client."""
        changes: dict[str, object] = {}
        for name, value in claims.items():
            if type(value) in (int, str):
                new = self._in_field("user" if USER_CLAIM.fullmatch(name) else name, str(value))
                if new != str(value):
                    changes[name] = int(new) if type(value) is int else new
        return changes

    def keep_cookies(self, response: Response) -> None:
        """Store or remove the cookies that a response sets."""
        for cookie in response.cookies:
            name, _, value = cookie.strip().partition(";")[0].partition("=")
            self._jar[name] = "" if "max-age=0" in cookie.lower() else value

    def learn_ids(self, first: Observation, response: Response) -> None:
        """Compare a response with the one that the first client got, and remember the ids that differ."""
        words = [word for word in first.request.path.split("/") if word.isalpha()]
        found = [
            *_differing_ids(json.loads(first.answer or "null"), response.body, "".join(words[-1:]))
        ]
        old, new = (urlsplit(url).path.split("/") for url in (first.location, response.location))
        if len(old) == len(new):
            found += map(_Id, map(_stem, old), old[1:], new[1:], strict=False)
        self._ids[:0] = [entry for entry in found if entry.old != entry.new]

    def adapt(self, request: Request) -> Request:
        """Return a request of the first client as the second one sends it."""
        # A form that was recorded is valid only with the CSRF cookie that came with it.
        cookies = self._jar | {
            name: self._replace_words(value)
            for name, value in _cookies(request).items()
            if re.search("[cx]srf", name, re.I) or (value in self.names and name not in self._jar)
        }
        headers = [
            (name, self._in_header(text)) for name, text in request.headers if name != "cookie"
        ]
        if text := "; ".join(f"{name}={value}" for name, value in cookies.items() if value):
            headers.append(("cookie", text))
        parts = request.path.split("/")
        forced = request.forced_user
        return replace(
            rewrite_fields(request, self._in_field),
            path="/".join(map(self._in_path, ["", *parts], parts, strict=False)),
            headers=headers,
            environ={name: self.names.get(value, value) for name, value in request.environ.items()},
            forced_user=(forced[0], self.user_key) if forced and self.user_key else forced,
        )

    def _replace_words(self, text: str) -> str:
        """Replace a name, or the long ids and tokens inside a text."""
        if text in self.names:
            return self.names[text]
        pairs = [*((entry.old, entry.new) for entry in self._ids), *self.names.items()]
        long = {old: new for old, new in reversed(pairs) if len(old) >= DISTINCT_LENGTH_MIN}
        pattern = "|".join(map(re.escape, sorted(long, key=len, reverse=True)))
        return (
            re.sub(rf"(?<!\w)({pattern})(?!\w)", lambda found: long[found[0]], text)
            if long
            else text
        )

    def _in_header(self, value: str) -> str:
        """Return the second client's value of a header."""
        if len(basic := basic_credentials(value)) == 2:
            return (
                "Basic "
                + b64encode(f"{self._replace_words(basic[0])}:{basic[1]}".encode()).decode()
            )
        return self._replace_words(value)

    def _in_field(self, name: str, value: str) -> str:
        """Return the second client's value of a field."""
        if "pass" in name.lower():
            return value
        for entry in self._ids:
            if entry.old == value and _stem(name) in (entry.resource, ""):
                return entry.new
        if node := _relay_id(value):
            return b64encode(f"{node[0]}:{self._in_field(*node)}".encode()).decode()
        return self._replace_words(value)

    def _in_path(self, before: str, segment: str) -> str:
        """Return the second client's segment of a path. The one `before` it may name its resource."""
        equal = [entry for entry in self._ids if entry.old == segment]
        own = [entry for entry in equal if entry.resource == _stem(before)]
        if not own and _stem(before) not in self._tables:
            own = [entry for entry in equal if entry.resource != "user"]
        return own[0].new if own else self._replace_words(segment)


def _relay_id(text: str) -> tuple[str, str] | None:
    """Return the type and the key in a global id of GraphQL, which is `Type:key` in Base64."""
    with suppress(ValueError):
        if found := re.fullmatch(r"([A-Z]\w+):([\w-]+)", b64decode(text, validate=True).decode()):
            return found[1], found[2]
    return None


def _stem(name: str) -> str:
    """Return the resource that a field, a table or a segment of a path is named after."""
    return re.sub(r"(^|_|(?=I))(?i:id|pk|uuid)s?$", "", name).lower().removesuffix("s")


def _differing_ids(old: object, new: object, resource: str, name: str = "") -> Iterator[_Id]:
    """Yield the ids and tokens at the same places of two responses."""
    if isinstance(old, dict) and isinstance(new, dict):
        owner = resource if name in ("", "data", "result") else name
        for key in filter(new.__contains__, old):
            yield from _differing_ids(old[key], new[key], owner, key)
    elif isinstance(old, list) and isinstance(new, list):
        for first, second in zip(old, new, strict=False):
            yield from _differing_ids(first, second, resource, name)
    elif type(old) in (int, str) and (
        ID_FIELD.search(name) or len(str(old)) >= DISTINCT_LENGTH_MIN
    ):
        yield _Id(_stem(name) or _stem(resource), str(old), str(new))
