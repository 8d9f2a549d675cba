"""Report how far a search of a web application gets: login, operations known, writes, pairs raced.

"No violation" means little if the login failed or nothing was written, so the first stages are reported
before the search and all of them after it.
"""

from __future__ import annotations

import json
import re
from collections import defaultdict

from demi.core.errors import TargetError
from demi.core.exercise import Exercise
from demi.core.formatting import plural
from demi.history.serial import OTHERS, PLAIN, HttpResult
from demi.webapp.ordering import Ordering
from demi.webapp.probing import Outcome, Probe, Prober
from demi.webapp.requests.catalog import Catalog
from demi.webapp.requests.login import asks_for_login
from demi.webapp.requests.operations import ApiOperation
from demi.webapp.scenarios import build_single

EARLY_RUNS = 30
"""Sequential runs after which the search begins, even if not all writing operations have been probed."""
FAILURES_SHOWN = 12
NAMES_SHOWN = 6
_EVERY_PAIR = "every pair", ""
"""What a search has reached once it has made a whole pass over the pairs."""


class LoginError(TargetError):
    """The credentials that the user gave are not accepted."""


def describe_start(ordering: Ordering, runs_max: int = EARLY_RUNS) -> list[str]:
    """Log in, probe the first operations, and return the notes that precede a search.

    Raises TargetError if the login fails, or if it is already certain that nothing can be tested.
    """
    prober = ordering.prober
    catalog = ordering.catalog
    login = _describe_login(prober)
    for operation in ordering.operations()[: len(catalog.writers)]:
        if prober.runs < runs_max:
            prober.probe(operation)
    counts = f"operations: {len(catalog.known)} known, {len(catalog.writers)} with a writing method"
    notes = [f"{counts}; {login}" if login else counts]
    if catalog.writers and all(writer in prober.probes for writer in catalog.writers):
        _check_something_succeeds(prober, login)
        notes += _describe_chance(prober) if prober.runs < runs_max else []
    return notes


def _describe_login(prober: Prober) -> str:
    """Describe how the login went; raise LoginError if credentials given by the user were refused."""
    authentication = prober.catalog.authentication
    result = prober.login
    if result.method is not None:
        return f"logged in as {authentication.user(0).name} by {result.method.describe()}"
    problem = "no operation that logs in was found"
    if result.refusal is not None:
        problem = (
            f"{result.refusal.operation} {_describe_refusal(result.refusal, result.exception)}"
        )
    if authentication.given_users:
        raise LoginError(
            f"the login of {authentication.user(0).name} failed: {problem}",
            remedy="check --login; create the user with --setup; or give a token with --header 'Name: value'",
        )
    return f"the login failed: {problem}" if result.refusal is not None else ""


def _describe_refusal(response: HttpResult, exception: str) -> str:
    """Describe an unsuccessful response, such as `got 403: forbidden` or `was redirected to /login`."""
    if not response.status:
        return "got no response" + (f": {exception}" if exception else "")
    if 300 <= response.status < 400 and isinstance(response.body, dict):
        return f"was redirected to {str(response.body.get('location')).partition('?')[0]}"
    body = response.body if isinstance(response.body, str) else json.dumps(response.body or "")
    if re.search(r"<(html|title|body|form)", body, re.I):
        title = re.search(r"<title>(.*?)</title>", body, re.S | re.I)
        body = "the form was shown again" if response.status == 200 else title[1] if title else ""
    reason = exception or " ".join(body.strip('"').split())[:120]
    return f"got {response.status}" + (f": {reason}" if reason else "")


def _describe_failure(probe: Probe) -> str:
    """Describe why the probe of an operation failed."""
    return _describe_refusal(probe.response, probe.exception)


def _check_something_succeeds(prober: Prober, login: str) -> None:
    """Raise TargetError if every writing operation failed, suggesting a login or set-up data."""
    probes = {writer.name: prober.probes[writer] for writer in prober.catalog.writers}
    if any(probe.outcome != Outcome.FAILED for probe in probes.values()):
        return
    shown = [f"{name} {_describe_failure(probe)}" for name, probe in list(probes.items())[:3]]
    remedy = (
        "create the data that they need with --setup, or give valid requests with --api FILE.har"
    )
    if all(asks_for_login(probe.response) for probe in probes.values()):
        remedy = _login_remedy(prober.catalog, login)
    raise TargetError(
        f"no request that changes something succeeds: {'; '.join(shown)}", remedy=remedy
    )


def _login_remedy(catalog: Catalog, login: str) -> str:
    """Return advice for an application whose operations all ask for a login."""
    header = "give a token with --header 'Name: value'"
    if schemes := catalog.authentication.describe_unsupported():
        return f"demi cannot log in by {schemes}; {header}"
    if catalog.authentication.given_users or catalog.headers:
        return f"the credentials were sent but do not allow this; use a user who may, or {header}"
    return f"{login}{'; ' * bool(login)}give a user with --login NAME:PASSWORD, or {header}"


def _describe_chance(prober: Prober) -> list[str]:
    """Name the operations whose status differs between equal sequential runs."""
    varying = {}
    for writer in (writer for writer in prober.catalog.writers if prober.probes[writer].can_run):
        scenario = build_single(prober.catalog, writer, prober.probes[writer].variant)
        variants = PLAIN, *OTHERS, max(OTHERS) + 1
        runs = [prober.backend.serial(scenario, (0,), variant) for variant in variants]
        statuses = {
            tuple(result.status if result else 0 for result in (*run.first, *run.at_once))
            for run in runs
        }
        if len(statuses) > 1:
            varying[writer.name] = " or ".join(sorted({str(each[-1]) for each in statuses}))
    listed = ", ".join(f"{name} {statuses}" for name, statuses in varying.items())
    note = (
        "these operations respond differently to the same requests in the same order, so "
        f"they are not checked: {listed}"
    )[:300]
    if len(varying) == len(prober.catalog.writers):
        raise TargetError(
            note, remedy="make its responses depend only on the requests, not on randomness or time"
        )
    return [note] if varying else []


class FunnelRecorder:
    """Enters in the record of a search how far each API operation got in one worker."""

    def __init__(self, ordering: Ordering) -> None:
        self._ordering = ordering
        self._visits_seen = 0
        self._has_written = False

    def record(self, visit_index: int, was_judged: bool) -> Exercise:
        """Return what the probes have shown up to the scenario at `visit_index`, and its pair if a
        concurrent run of it `was_judged`.
        """
        ordering = self._ordering
        catalog = self._ordering.catalog
        record = Exercise(races_requests=True, requires_write=True)
        pair = ordering.visit(visit_index).pair
        # A search may begin at a later seed.
        for index in range(self._visits_seen, visit_index + 1):
            self._add_probe(ordering.visit(index).pair.first, record)
        if not self._visits_seen:
            record.writers = {writer.name for writer in catalog.writers}
        self._visits_seen = max(self._visits_seen, visit_index + 1)
        outcomes = [
            ordering.prober.probe(operation).outcome for operation in (pair.first, pair.second)
        ]
        may_write = pair.first.method != "GET" or Outcome.WROTE in outcomes
        if was_judged and may_write and Outcome.FAILED not in outcomes:
            record.pairs.add(pair.names)
        record.left_out = dict(catalog.left_out)
        if 0 < ordering.pass_length <= visit_index + 1:
            record.reached.add(_EVERY_PAIR)
        return record

    def _add_probe(self, operation: ApiOperation, record: Exercise) -> None:
        """Enter what an operation achieves alone."""
        prober = self._ordering.prober
        is_writer = operation.method != "GET"
        probe = prober.probe(operation)
        if probe.outcome == Outcome.FAILED and is_writer:
            record.failed_operations[operation.name] = _describe_failure(probe)
        elif probe.outcome == Outcome.ACCEPTED and is_writer:
            record.accepted.add(operation.name)
        # Looking for other effects costs two runs, and one write is all that the verdict needs.
        if probe.outcome == Outcome.WROTE or (
            operation.name in record.accepted
            and not self._has_written
            and prober.has_other_effect(operation)
        ):
            record.wrote.add(operation.name)
            self._has_written = True


def describe_pairs(record: Exercise) -> str:
    """Describe in one line which pairs a search has raced."""
    is_complete = _EVERY_PAIR in record.reached
    rest = (
        ", which is every pair with a write that succeeds"
        if is_complete
        else "; more runs try more"
    )
    return f"{plural(len(record.pairs), 'pair')} of operations{rest}"


def describe_operations(record: Exercise) -> list[str]:
    """Return the notes on the writing operations: the counts, then each one that always failed."""
    failed = record.failed_operations
    untried = record.writers - record.wrote - record.accepted - {*failed, *record.left_out}
    counts = {
        "wrote to a database": len(record.wrote - record.accepted),
        "succeeded without a statement that wrote": len(record.accepted),
        "always failed": len(failed),
        "were not reached": len(untried),
    }
    stages = ", ".join(f"{count} {stage}" for stage, count in counts.items() if count)
    notes = [
        f"of {sum(counts.values())} writing operations, {stages}; pairs raced: {len(record.pairs)}"
    ]
    by_reason = defaultdict(list)
    for name, reason in sorted(failed.items()):
        by_reason[reason].append(name)
    reasons = sorted(by_reason, key=lambda reason: not reason.startswith("got 5"))
    notes += [
        f"not tested: {_list(by_reason[reason])} {reason}" for reason in reasons[:FAILURES_SHOWN]
    ]
    if rest := [name for reason in reasons[FAILURES_SHOWN:] for name in by_reason[reason]]:
        notes.append(f"not tested either: {', '.join(rest)}")
    return notes if stages else []


def _list(names: list[str]) -> str:
    """Join the first few names with commas, and count the rest."""
    more = f" and {len(names) - NAMES_SHOWN} more" if len(names) > NAMES_SHOWN else ""
    return ", ".join(names[:NAMES_SHOWN]) + more
