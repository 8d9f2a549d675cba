"""Report how far a search of a web application gets: login, operations known, writes, pairs raced.

"No violation" means little if the login failed or nothing was written, so the first stages are reported
before the search and all of them after it.
"""

from __future__ import annotations

import json
import re
from collections import defaultdict
from collections.abc import Mapping
from dataclasses import dataclass

from demi.core.errors import TargetError
from demi.fuzzer.diagnostics import RunStats
from demi.history.serial import OTHERS, PLAIN, HttpResult
from demi.webapp.ordering import Ordering
from demi.webapp.probing import Outcome, Probe, Prober
from demi.webapp.requests.catalog import Catalog
from demi.webapp.requests.login import asks_for_login
from demi.webapp.scenarios import build_single

EARLY_RUNS = 30
"""Sequential runs after which the search begins, even if not all writing operations have been probed."""
FAILURES_SHOWN = 12
NAMES_SHOWN = 6
_KNOWN, _PAIR, _LEFT_OUT, _COMPLETE = "known", "pair", "left out", "complete"
_UNCHECKED, _DROPPED = "unchecked", "dropped"


class LoginError(TargetError):
    """The credentials that the user gave are not accepted."""


def describe_start(ordering: Ordering, runs_max: int = EARLY_RUNS) -> list[str]:
    """Log in, probe the first operations, and return the notes that precede a search.

    Raises TargetError if the login fails, or if it is already certain that nothing can be tested.
    """
    prober, catalog = ordering.prober, ordering.catalog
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
    authentication, result = prober.catalog.authentication, prober.login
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


def record_unchecked(operations: str) -> RunStats:
    """Return run statistics which record that a process failure kept these operations from being checked."""
    return RunStats(funnel={json.dumps([_UNCHECKED, operations]): 1})


class FunnelRecorder:
    """Counts how far each API operation got in one worker, for the search to merge and store.

    The keys of `RunStats.funnel` are JSON lists that begin with a stage, so that merging the counts of
    several workers leaves one key for each operation and each pair.
    """

    def __init__(self, ordering: Ordering) -> None:
        self._ordering = ordering
        self._reported: set[str] = set()
        self._visits_seen = self._left_out_seen = 0

    def record(self, visit_index: int) -> RunStats:
        """Return, as run statistics, the probe outcomes and raced pairs not yet reported, up to the
        scenario at `visit_index`.
        """
        ordering, catalog = self._ordering, self._ordering.catalog
        facts: list[list[object]] = []
        for index in range(
            self._visits_seen, visit_index + 1
        ):  # a search may begin at a later seed
            operation = ordering.visit(index).pair.first
            probe = ordering.prober.probe(operation)
            failure = _describe_failure(probe) if probe.outcome == Outcome.FAILED else ""
            facts.append([probe.outcome, operation.name, operation.method != "GET", failure])
        self._visits_seen = max(self._visits_seen, visit_index + 1)
        pair = ordering.visit(visit_index).pair
        outcomes = [
            ordering.prober.probe(operation).outcome for operation in (pair.first, pair.second)
        ]
        if Outcome.FAILED not in outcomes and (
            pair.first.method != "GET" or Outcome.WROTE in outcomes
        ):
            facts.append([_PAIR, *pair.names])
        if not self._reported:
            facts.append([_KNOWN, len(catalog.writers)])
        facts += [
            [_LEFT_OUT, *entry] for entry in list(catalog.left_out.items())[self._left_out_seen :]
        ]
        if len(catalog.left_out) > self._left_out_seen:
            facts += [[_DROPPED, op.name] for op in catalog.writers if op.name in catalog.left_out]
        self._left_out_seen = len(catalog.left_out)
        if 0 < ordering.pass_length <= visit_index + 1:
            facts.append([_COMPLETE])
        new = [key for key in map(json.dumps, facts) if key not in self._reported]
        self._reported.update(new)
        return RunStats(funnel=dict.fromkeys(new, 1))


@dataclass(frozen=True, slots=True)
class Funnel:
    """The merged counts of a search: which operations were tried, accepted, wrote and were raced."""

    wrote: list[str]
    accepted: list[str]
    """Writers that succeeded without a visible write."""
    failed: dict[str, str]
    """Writers that always failed, with the reason."""
    untried: int
    pairs: int
    left_out: dict[str, str]
    complete: bool
    unchecked: list[str]
    """The concurrent operations of each scenario that `record_unchecked` was called for."""

    @classmethod
    def of(cls, keys: Mapping[str, int]) -> Funnel | None:
        """Build the counts from the JSON-encoded keys of `RunStats.funnel`, or return None if no run has
        ended.
        """
        facts = defaultdict(list)
        for stage, *values in map(json.loads, keys):
            facts[stage].append(values)
        if not facts[_KNOWN]:
            return None
        (writers,) = facts[_KNOWN][0]
        tried = sum(is_writer for outcome in Outcome for _, is_writer, _ in facts[outcome])
        return cls(
            [name for name, _, _ in facts[Outcome.WROTE]],
            [name for name, is_writer, _ in facts[Outcome.ACCEPTED] if is_writer],
            {name: why for name, is_writer, why in facts[Outcome.FAILED] if is_writer},
            max(writers - tried - len(facts[_DROPPED]), 0),
            len(facts[_PAIR]),
            dict(facts[_LEFT_OUT]),
            bool(facts[_COMPLETE]),
            [operations for (operations,) in facts[_UNCHECKED]],
        )

    def describe_coverage(self) -> str:
        """Describe in one line which pairs were raced, and name the routes that were left out."""
        text = f"{self.pairs} {'pair' if self.pairs == 1 else 'pairs'} of operations"
        text += (
            ", which is every pair with a write that succeeds"
            if self.complete
            else "; more runs try more"
        )
        by_reason = defaultdict(list)
        for name, reason in self.left_out.items():
            by_reason[reason].append(name)
        left_out = [f"{_list(names)} ({reason})" for reason, names in by_reason.items()]
        return f"{text}; left out: {'; '.join(left_out)}" if left_out else text

    def describe_operations(self) -> list[str]:
        """Return the notes on the writing operations: the counts, then each one that always failed."""
        counts = {
            "wrote to a database": len(self.wrote),
            "succeeded without a write that demi saw": len(self.accepted),
            "always failed": len(self.failed),
            "were not reached": self.untried,
        }
        stages = ", ".join(f"{count} {stage}" for stage, count in counts.items() if count)
        notes = [
            f"of {sum(counts.values())} writing operations, {stages}; pairs raced: {self.pairs}"
        ]
        by_reason = defaultdict(list)
        for name, reason in self.failed.items():
            by_reason[reason].append(name)
        reasons = sorted(by_reason, key=lambda reason: not reason.startswith("got 5"))
        notes += [
            f"not tested: {_list(by_reason[reason])} {reason}"
            for reason in reasons[:FAILURES_SHOWN]
        ]
        if rest := [name for reason in reasons[FAILURES_SHOWN:] for name in by_reason[reason]]:
            notes.append(f"not tested either: {', '.join(rest)}")
        return notes if stages else []


def _list(names: list[str]) -> str:
    """Join the first few names with commas, and count the rest."""
    more = f" and {len(names) - NAMES_SHOWN} more" if len(names) > NAMES_SHOWN else ""
    return ", ".join(names[:NAMES_SHOWN]) + more
