"""Repeat a test's earlier requests as a second client, so that two clients meet at a shared row.

An identical copy of a request is often refused by a guard on its own basket, and never reaches the stock.
"""

from __future__ import annotations

import json
import re
from base64 import b64encode
from collections.abc import Iterator
from contextlib import closing
from typing import Any, NamedTuple
from urllib.parse import urlsplit

from msgspec.structs import replace

from demi.databases.model import SceneError, statement_name
from demi.racing.comparison import ID_FIELD
from demi.webapp.outside.stub import SAFE_METHODS
from demi.webapp.scenes.bodies import rewrite_fields
from demi.webapp.scenes.execution import Execution
from demi.webapp.scenes.messages import FIRST_REFUSAL_STATUS, LOGIN, Observation, Request, Response
from demi.webapp.scenes.partners import Donor, Partner
from demi.webapp.scenes.row_edits import key_column
from demi.webapp.scenes.scene import Scene, StartState
from demi.webapp.scenes.second_user import (
    User,
    add_second_user,
    basic_credentials,
    find_user,
    other_values,
)

SESSION, USER = "session", "user"
"""What is new about the second client. The values are part of stored traces."""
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


def kinds_of_client(scene: Scene, start: StartState) -> list[str]:
    """Return the second clients that are worth trying.

    A new session of the same user shares the basket, but it is the one that can use a one-time code again.
    """
    earlier = _earlier_requests(scene)
    if not scene.observed.request.is_http:
        return []
    user = find_user(scene, start, [*earlier, scene.observed])
    opens_session = bool(earlier) and not _has_session(earlier[0].request)
    is_logged_in_first = user is not None and not (
        opens_session and _has_session(scene.observed.request)
    )
    return [USER] * (user is not None) + [SESSION] * (bool(earlier) and not is_logged_in_first)


def build_second_client(scene: Scene, start: StartState, kind: str) -> tuple[StartState, Partner]:
    """Return the state after the second client's preparation, and the scene's request as it sends that.

    Raises SceneError.
    """
    own, earlier = scene.observed, _earlier_requests(scene)
    if len(earlier) > REPLAYED_MAX:
        raise SceneError(f"its test sends more than {REPLAYED_MAX} requests before it")
    requests: list[Request] = []
    client = _SecondClient({statement_name(name) for rows in start.rows.values() for name in rows})
    with closing(Execution(scene, start, requests, (), "second")) as execution:

        def send(request: Request, status: int) -> Response:
            """Send a request of the second client, which must get the status that the first got."""
            requests.append(request)
            response = execution.run_alone(len(requests) - 1)
            if response.status != status:
                raise SceneError(
                    f"its {request.operation} got status {response.status}, not {status}"
                )
            client.keep_cookies(response)
            return response

        user = find_user(scene, start, [*earlier, own]) if kind == USER else None
        if user is not None:
            if any(("INSERT", statement_name(user.table)) in entry.writes for entry in earlier):
                client.names = {
                    user.row[name]: text for name, text in other_values(user.row).items()
                }
            else:
                client.become(user, *add_second_user(scene, start, user))
                first = [*earlier, own][0]
                if first.user and _has_session(first.request):  # The test has logged in by itself.
                    send(Request("login", LOGIN, client.user_key), 200)
        for entry in earlier:
            client.learn_ids(entry, send(client.adapt(entry.request), entry.status))
    return scene.capture(start), Partner(Donor(replace(own, request=client.adapt(own.request))))


class _SecondClient:
    """The cookies, names and ids in which the second client differs from the first."""

    def __init__(self, tables: set[str]) -> None:
        self.names: dict[str, str] = {}
        self.user_key = ""
        self._tables = {_stem(table.rpartition("_")[2]) for table in tables}
        self._jar: dict[str, str] = {}
        self._ids: list[_Id] = []

    def become(self, user: User, twin: dict[str, Any], names: dict[str, str]) -> None:
        """Send the following requests as another user."""
        key = key_column(twin)
        self.names, self.user_key = names, str(twin[key])
        self._ids.append(_Id("user", str(user.row[key]), self.user_key))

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
            found += map(_Id, map(_stem, old), old[1:], new[1:])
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
            path="/".join(map(self._in_path, ["", *parts], parts)),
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
        return self._replace_words(value)

    def _in_path(self, before: str, segment: str) -> str:
        """Return the second client's segment of a path. The one `before` it may name its resource."""
        equal = [entry for entry in self._ids if entry.old == segment]
        own = [entry for entry in equal if entry.resource == _stem(before)]
        if not own and _stem(before) not in self._tables:
            own = [entry for entry in equal if entry.resource != "user"]
        return own[0].new if own else self._replace_words(segment)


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
