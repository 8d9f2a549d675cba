"""Choose the requests that a scene's own request is raced against, and fit them to the scene."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from uuid import UUID

from msgspec.structs import replace

from demi.webapp.scenes.messages import FIRST_REFUSAL_STATUS, FUNCTION, Observation, Request
from demi.webapp.scenes.scene import Scene, Tables

CREDENTIAL_HEADER = re.compile("cookie|authoriz|csrf|xsrf|api-?key|token|user")
_WORD = re.compile(r"[\w-]{12,}")
Cell = tuple[str, str, int, str]
"""A database, a table, the index of a row, and a column."""


@dataclass(frozen=True)
class Donor:
    """A request recorded in an earlier test, which can be raced against the requests of later tests.

    Its keys and tokens mean nothing in another test. `cells` says where the database held each of them, so
    that they can be replaced by what the same fixtures have put there this time.
    """

    observed: Observation
    cells: Mapping[str, Cell] = field(default_factory=dict)


@dataclass(frozen=True)
class Partner:
    """The second request of a race. Unless `credentials` is 0, it is sent as the user of the current
    test's request with that number.
    """

    donor: Donor
    credentials: int = 0

    def request_in(self, scene: Scene) -> Request:
        """Return the request with the keys, tokens and credentials that are valid in a scene."""
        request = _translate(self.donor, scene.start.rows)
        for other in (scene.observed, *scene.neighbours):
            if other.number == self.credentials:
                kept = [
                    header for header in request.headers if not CREDENTIAL_HEADER.search(header[0])
                ]
                headers = kept + _credential_headers(other.request)
                return replace(request, headers=headers, forced_user=other.request.forced_user)
        return request


def make_donor(scene: Scene) -> Donor:
    """Return a scene's request as a `Donor` for later tests, with the database cells that hold its keys
    and tokens.
    """
    request = scene.observed.request
    text = " ".join(
        [request.path, request.query, str(request.headers), request.body.decode("latin-1")]
    )
    words = {word.replace("-", ""): word for word in _WORD.findall(text)}
    cells: dict[str, Cell] = {}
    for database, tables in scene.start.rows.items() if words else ():
        for table, rows in tables.items():
            for index, row in enumerate(rows):
                for column, value in row.items():
                    word = words.get(value.replace("-", "")) if isinstance(value, str) else None
                    if word and (word not in cells or cells[word][3].endswith("_id")):
                        cells[word] = database, table, index, column
    return Donor(scene.observed, cells)


def _translate(donor: Donor, rows: Mapping[str, Tables]) -> Request:
    """Replace each key and token of a donor's request by what its cell holds in these rows."""
    replacements = {}
    for word, (database, table, index, column) in donor.cells.items():
        present = rows.get(database, {}).get(table, [])
        if index < len(present) and isinstance(value := present[index].get(column), str):
            is_bare_uuid = "-" in word and re.fullmatch("[0-9a-f]{32}", value)
            if value.isascii():
                replacements[word] = str(UUID(value)) if is_bare_uuid else value

    def translate(text: str) -> str:
        """Replace the donor's keys and tokens in a text by those that are valid in this scene."""
        return _WORD.sub(lambda found: replacements.get(found[0], found[0]), text)

    request = donor.observed.request
    return replace(
        request,
        path=translate(request.path),
        query=translate(request.query),
        headers=[(name, translate(value)) for name, value in request.headers],
        body=translate(request.body.decode("latin-1")).encode("latin-1"),
    )


def _credential_headers(request: Request) -> list[tuple[str, str]]:
    """Return the non-empty headers of a request that carry credentials."""
    return [
        header for header in request.headers if CREDENTIAL_HEADER.search(header[0]) and header[1]
    ]


def _credentials(request: Request) -> object:
    """Return what identifies the user of a request: its forced user or its credential headers."""
    return request.forced_user or _credential_headers(request)


def _overlap(own: Observation, other: Observation) -> int:
    """Score how likely two requests are to race; 0 if neither writes what both depend on."""
    changed = [{table for verb, table in each.writes if verb != "INSERT"} for each in (own, other)]
    both_change = changed[0] & changed[1]
    both_write = own.written_tables & other.written_tables & (own.reads | other.reads)
    each_reads = bool(own.written_tables & other.reads and other.written_tables & own.reads)
    return 4 * len(both_change) + 2 * len(both_write) + each_reads


def find_partners_in_test(scene: Scene) -> Iterator[Partner]:
    """Yield the later requests and the tasks of the same test, then the scene's request as another user."""
    own = scene.observed
    has_client = own.request.is_http or any(
        other.request.is_http and other.number < own.number for other in scene.neighbours
    )
    later = [
        other
        for other in scene.neighbours
        if (other.number > own.number or (other.request.is_task and own.request.is_http))
        and (has_client or not other.request.is_http)
        and other.is_successful_write
        and other.request != own.request
        and (other.request.method == FUNCTION) == (own.request.method == FUNCTION)
        and (own.request.method != FUNCTION or other.request.path == own.request.path)
        and (own.request.method == FUNCTION or _overlap(own, other))
    ]
    for other in sorted(later, key=lambda other: -_overlap(own, other)):
        yield Partner(Donor(other))
    users = [_credentials(own.request)]
    for other in scene.neighbours if users[0] else ():
        if (user := _credentials(other.request)) and user not in users:
            users.append(user)
            yield Partner(Donor(own), other.number)


def find_readers(scene: Scene) -> Iterator[Partner]:
    """Yield the requests of the test that only read, and read what the scene's request changes."""
    changed = {table for verb, table in scene.observed.writes if verb != "INSERT"}
    readers = [
        other
        for other in scene.neighbours
        if other.request.is_http and scene.observed.request.is_http
        if not other.writes and other.reads & changed and 0 < other.status < FIRST_REFUSAL_STATUS
    ]
    for other in sorted(readers, key=lambda other: -len(other.reads & changed)):
        yield Partner(Donor(other))


def find_partners_in_other_tests(scene: Scene, donors: Sequence[Donor]) -> Iterator[list[Partner]]:
    """Yield, for each request of another test that may conflict with the captured one, the ways to send
    it: as its own user, or as the captured request's.
    """
    own = scene.observed
    if own.request.method == FUNCTION:
        return
    scored = [
        (_overlap(own, donor.observed), index, donor)
        for index, donor in enumerate(donors)
        if donor.observed.test != own.test and donor.observed.request.method != FUNCTION
    ]
    for score, _, donor in sorted(scored, key=lambda entry: entry[:2], reverse=True):
        if score > 1:
            ways = [Partner(donor), Partner(donor, own.number)]
            is_same_user = _credentials(ways[0].request_in(scene)) == _credentials(own.request)
            yield ways[:1] if is_same_user else ways
