"""Compose scenarios: setup requests, concurrent requests about the same things, and final reads.

A scenario is a function of a pair of operations and a variant. Odd variants first send other requests about
the same things. From variant 2 on the values vary, and from variant 4 on there is a third request.
`ordering.py` decides which pair a run tests.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from dataclasses import dataclass
from enum import Enum
from pathlib import Path
from random import Random

from demi.core.target import Config
from demi.history.serial import JOB, Scenario, ServiceRequest
from demi.importers.api_document import read_api_document
from demi.importers.html_forms import WORDS
from demi.webapp.requests.catalog import Catalog
from demi.webapp.requests.draft import Draft
from demi.webapp.requests.login import LoginMethod, parse_headers, users_of
from demi.webapp.requests.operations import ApiOperation
from demi.webapp.requests.producers import PARTY
from demi.webapp.routes import framework_facts

_SAMPLE_WORD = re.compile(rf"\b({'|'.join(WORDS)})\b")


class Relation(Enum):
    """How the two concurrent requests relate."""

    IDENTICAL = "the same request twice"
    TWO_USERS = "the same request by two users"
    DIFFERENT = "different requests"
    EARLIER_JOB = "a request, and the background job of an earlier request"
    OWN_JOB = "a request, and the job that it enqueues before it has ended"
    TWO_JOBS = "the jobs of two earlier requests"


JOB_RELATIONS = (Relation.EARLIER_JOB, Relation.OWN_JOB, Relation.TWO_JOBS)


@dataclass(frozen=True, slots=True)
class Pair:
    """Two operations whose requests are sent concurrently."""

    first: ApiOperation
    second: ApiOperation
    relation: Relation = Relation.IDENTICAL
    repeats: int = 0
    """How often the first request is sent beforehand, so that one free place is left."""
    numbered: bool = False
    """The repeated requests differ in their names, because equal ones are refused."""

    @property
    def names(self) -> tuple[str, str]:
        """The names of the two operations, or of their jobs."""
        return (
            JOB * (self.relation == Relation.TWO_JOBS) + self.first.name,
            JOB * (self.relation in JOB_RELATIONS) + self.second.name,
        )


def read_catalog(config: Config, own_document: Mapping[str, object] | None) -> Catalog:
    """Return the catalog of API operations for a web target.

    `--api` replaces the application's own document.
    """
    document = own_document or {"paths": {}}
    if config.get("api"):
        given = read_api_document(Path(config["api"]), str(config.get("host", "")))
        document = {**framework_facts(document), **given}
    users = users_of(str(config.get("login", "")))
    headers = parse_headers(str(config.get("header", "")))
    return Catalog(document, users, str(config.get("skip", "")), headers)


def build_scenario(catalog: Catalog, pair: Pair, variant: int = 0, draws: int = 0) -> Scenario:
    """Build the setup, concurrent requests and final reads that race a pair of operations. `variant` and
    `draws` vary the setup and the generated values.
    """
    draft, users = _begin(catalog, pair, variant, draws)
    first = draft.request(pair.first, users[0])
    if variant % 2:
        draft.prepare(pair.first, first)
    if pair.relation in JOB_RELATIONS:
        concurrent = _with_jobs(draft, pair, first, variant)
    else:
        concurrent = _with_requests(draft, pair, first, users, variant)
    readers = catalog.related([pair.first, pair.second], catalog.final_readers)
    requests = [entry for entry in concurrent if "job" not in entry]
    reads = tuple(draft.final_reads(readers, requests))
    return Scenario(tuple(draft.setup), tuple(concurrent), reads)


def _with_requests(
    draft: Draft, pair: Pair, first: ServiceRequest, users: tuple[int, int], variant: int
) -> list[ServiceRequest]:
    """Return the concurrent requests of a pair, given the first one."""
    if pair.relation == Relation.DIFFERENT and pair.first is pair.second:
        second = draft.most_unlike(pair.first, first, users[1])
    elif pair.relation == Relation.DIFFERENT:
        second = draft.request(pair.second, users[1])
    else:
        second = first if users[0] == users[1] else draft.as_other_user(pair.first, first, users[1])
    if pair.repeats:
        *earlier, first, second = _repeat(first, pair.repeats + 2, pair.numbered)
        draft.setup += earlier
    if variant < 4:
        return [first, second]
    return [first, second, draft.request(draft.random.choice((pair.first, pair.second)))]


def _with_jobs(
    draft: Draft, pair: Pair, first: ServiceRequest, variant: int
) -> list[ServiceRequest]:
    """Return what runs concurrently for a pair with a job, given a request of its first operation."""
    if pair.relation == Relation.EARLIER_JOB:
        return [first, draft.hold_job(pair.second)]
    if pair.relation == Relation.OWN_JOB:
        number = len(draft.setup)
        return [{**first, "holds_job": number}, {"operation": pair.names[1], "job": number}]
    if pair.first is not pair.second:
        return [draft.hold_job(pair.second), draft.hold_job(pair.first, first)]
    second = draft.most_unlike(pair.first, first) if variant % 2 else first
    return [draft.hold_job(pair.first, request) for request in (first, second)]


def build_single(catalog: Catalog, operation: ApiOperation, variant: int = 0) -> Scenario:
    """Build a scenario that sends one request of an operation after its setup, without final reads."""
    draft, users = _begin(catalog, Pair(operation, operation), variant, 0)
    request = draft.request(operation, users[0])
    if variant % 2:
        draft.prepare(operation, request)
    return Scenario(tuple(draft.setup), (request,))


def build_repetition(catalog: Catalog, pair: Pair, variant: int) -> Scenario:
    """Return a scenario whose setup ends with `pair.repeats` requests of one operation."""
    single = build_single(catalog, pair.first, variant)
    return Scenario((*single.first, *_repeat(single.at_once[0], pair.repeats, pair.numbered)), ())


def build_login(catalog: Catalog, method: LoginMethod) -> Scenario:
    """Return a scenario that only logs the first user in."""
    draft = Draft(catalog, Random(0))
    draft.log_in(method, 0)
    return Scenario(tuple(draft.setup), ())


def _begin(catalog: Catalog, pair: Pair, variant: int, draws: int) -> tuple[Draft, tuple[int, int]]:
    """Return a draft in which everybody has logged in, and the users of the two requests."""
    seed = f"{draws}/{variant}/{pair.first.name}/{pair.second.name}"
    draft = Draft(catalog, Random(seed), varied=variant > 1, turn=variant % 2 + variant // 2)
    method = catalog.login_for(pair.first) or catalog.login_for(pair.second)
    if method is None:
        return draft, (0, 0)
    given = len(catalog.authentication.given_users)
    users = (0, 1) if pair.relation == Relation.TWO_USERS else (0, 0)
    if given > 1 and variant % 2 and pair.relation != Relation.TWO_USERS:
        users = (1, 1)  # the first given user may be an administrator who only prepares things
    fields = (*pair.first.request_fields, *pair.second.request_fields)
    names_a_party = given != 1 and any(map(PARTY.search, fields))
    for user in range(1 + max(*users, int(names_a_party))):
        draft.log_in(method, user)
    return draft, users


def _repeat(request: ServiceRequest, count: int, numbered: bool) -> list[ServiceRequest]:
    """Return `count` copies of a request.

    If `numbered`, the sample words in each body get a distinct suffix.
    """
    if not numbered or "body" not in request:
        return [request] * count
    body = json.dumps(request["body"])
    bodies = (json.loads(_SAMPLE_WORD.sub(rf"\g<1>{index}", body)) for index in range(count))
    return [{**request, "body": numbered_body} for numbered_body in bodies]
