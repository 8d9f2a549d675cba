"""Send each operation alone, to learn how it is accepted and which tables it touches.

An operation is probed when it is first needed, so that a search of hundreds of operations begins at once and
probing counts against its budget. Probes are sequential runs, so they work with any backend.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from enum import StrEnum
from functools import cached_property
from http import HTTPStatus

from demi.history.serial import TABLE, HttpResult, Scenario
from demi.importers.swagger import URLENCODED
from demi.racing.faults import Effect
from demi.webapp.accesses import Access
from demi.webapp.backend import Backend, Observation
from demi.webapp.handler_fields import SELECTS
from demi.webapp.requests.catalog import Catalog, RequestStyle
from demi.webapp.requests.feedback import correct_style
from demi.webapp.requests.login import LoginMethod, Scheme, asks_for_login, has_failed
from demi.webapp.requests.operations import ApiOperation, properties_of
from demi.webapp.requests.values import Optionals
from demi.webapp.scenarios import Pair, build_login, build_repetition, build_scenario, build_single

ATTEMPTS_MAX = 8
"""Sequential runs in which one writing operation may be refused."""
READ_ATTEMPTS_MAX = 2
LOGINS_MAX = 12
WITNESSES_MAX = 3
"""Operations with which credentials are checked that need no login request."""
REPEATS_MAX = 12
"""Requests within which a quota is looked for."""
_SESSION_TABLE = re.compile(r"(django|flask)_sessions?$|redis session")


class Outcome(StrEnum):
    """What an operation achieved alone. The values appear in stored results."""

    FAILED = "failed"
    ACCEPTED = "accepted"
    WROTE = "wrote"


@dataclass(frozen=True, slots=True)
class Probe:
    """The best result of sending one API operation alone."""

    outcome: Outcome
    response: HttpResult
    accesses: tuple[Access, ...] = ()
    exception: str = ""
    variant: int = 0
    """Of the scenario; see `build_scenario`."""
    can_run: bool = True
    """False if a run with this request would end in an error."""
    effects: tuple[Effect, ...] = ()


@dataclass(frozen=True, slots=True)
class LoginResult:
    """The login method that works, or else the response to the likeliest one."""

    method: LoginMethod | None
    refusal: HttpResult | None = None
    exception: str = ""


class Prober:
    """Sends each API operation alone, and stores in the catalog the login and request styles that work."""

    def __init__(self, catalog: Catalog, backend: Backend) -> None:
        self.catalog = catalog
        self.backend = backend
        self.probes: dict[ApiOperation, Probe] = {}
        self.runs = 0
        self._under_way: set[ApiOperation] = set()
        self._bookkeeping: set[str] = set()
        """Tables that even refused requests write, such as a log of visits."""
        self._logins: dict[LoginMethod, LoginResult] = {}

    def _run(self, scenario: Scenario) -> Observation:
        """Run a scenario sequentially and count it, noting whether it used a database."""
        self.runs += 1
        observation = self.backend.observe(scenario)
        self.catalog.has_tables |= bool(observation.accesses)
        return observation

    # ---- logging in

    @cached_property
    def login(self) -> LoginResult:
        """The result of trying the possible ways to log in, up to the first that works."""
        self.catalog.login = None
        results = []
        for method in self.catalog.authentication.methods[:LOGINS_MAX]:
            results.append(self._try_login(method))
            if results[-1].method is not None:
                self.catalog.login = method
                return results[-1]
        return next((result for result in results if result.refusal), LoginResult(None))

    def _try_login(self, method: LoginMethod) -> LoginResult:
        """Return the cached result of trying a login method."""
        if method not in self._logins:
            self._logins[method] = self._check_login(method)
        return self._logins[method]

    def _check_login(self, method: LoginMethod) -> LoginResult:
        """Try a login method, and check that it opens operations that otherwise refuse the client."""
        scenario = build_login(self.catalog, method)
        steps = [index for index, request in enumerate(scenario.first) if "page" not in request]
        if steps:
            last = steps[-1]
            observation = self._run(Scenario(scenario.first[:last], (scenario.first[last],)))
            responses = (*observation.run.first, observation.response)
            if has_failed(responses[last]):
                first_failure = next(
                    responses[index] for index in steps if has_failed(responses[index])
                )
                refusal = first_failure if first_failure.status >= 400 else responses[last]
                return LoginResult(None, refusal, observation.exception)
        if method.login is not None:
            return LoginResult(method)
        for (
            witness
        ) in self._witnesses:  # nothing so far has shown that the credentials are accepted
            response = self._send(witness, RequestStyle(login=method)).response
            if not asks_for_login(response):
                return LoginResult(method)
        return LoginResult(None, response) if self._witnesses else LoginResult(None)

    @cached_property
    def _witnesses(self) -> list[ApiOperation]:
        """Simple operations that refuse a client who has not logged in."""
        catalog = self.catalog
        operations = [*catalog.readers, *catalog.writers]
        is_silent = not any(entry.secured for entry in operations)  # about who may do what
        candidates = [
            entry for entry in operations if entry.secured or is_silent or not entry.documented
        ]
        candidates.sort(
            key=lambda entry: (entry.path.count("{"), entry.method == "GET" and not entry.secured)
        )
        login = catalog.login
        catalog.login = None
        found = [
            entry
            for entry in candidates[:WITNESSES_MAX]
            if asks_for_login(self._send(entry, RequestStyle()).response)
        ]
        catalog.login = login
        return found

    def _other_logins(self, operation: ApiOperation) -> Iterator[LoginMethod]:
        """Yield other logins for a refused operation, beginning with those that worked elsewhere."""
        authentication = self.catalog.authentication
        usual = self.login.method
        current = self.catalog.login_for(operation)
        proven = [
            self.catalog.login_for(known)
            for known, probe in self.probes.items()
            if probe.outcome != Outcome.FAILED
        ]
        candidates = [*filter(None, proven), *([usual] if usual else [])]
        if usual is not None and (usual not in proven or not operation.documented):
            candidates += authentication.other_placements(usual)[:2]
            candidates += [
                method for method in authentication.methods if _is_alternative(method, usual)
            ][:2]
        for method in dict.fromkeys(candidates):
            # Without a login request, only the refused operation can show whether a method works.
            if method != current and (
                method.login is None or self._try_login(replace(method, placement=0)).method
            ):
                yield method

    # ---- operations

    def probe(self, operation: ApiOperation) -> Probe:
        """Return the cached best result of sending an operation alone, trying other logins and request
        formats if it is refused.
        """
        if operation not in self.probes:
            _ = self.login  # requests depend on it
            self._under_way.add(operation)
            for request in build_single(self.catalog, operation).first:
                producer = self.catalog.by_name.get(request["operation"])
                is_producer = not {"page", "login", "registers"} & request.keys()
                if is_producer and producer is not None and producer not in self._under_way:
                    self.probe(producer)
            self.probes[operation] = self._search_style(operation)
        return self.probes[operation]

    def _send(self, operation: ApiOperation, style: RequestStyle, variant: int = 0) -> Observation:
        """Send one operation alone, in the given style, and return what happened."""
        return self._run(self._single(operation, style, variant))

    def _single(self, operation: ApiOperation, style: RequestStyle, variant: int) -> Scenario:
        """Build the scenario that sends one operation alone in the given style."""
        styles = self.catalog.styles
        self.catalog.styles = {**styles, operation: style}
        try:
            return build_single(self.catalog, operation, variant)
        finally:
            self.catalog.styles = styles

    def _search_style(self, operation: ApiOperation) -> Probe:
        """Try ways of building an operation's request until one succeeds, always varying the best so far,
        and return the best result.
        """
        is_read = operation.method == "GET"
        pending = [(self.catalog.style_of(operation), 0)]
        logins = self._other_logins(operation)
        tried: list[Scenario] = []
        best: tuple[RequestStyle, Probe] | None = None
        while pending and len(tried) < (READ_ATTEMPTS_MAX if is_read else ATTEMPTS_MAX):
            style, variant = pending.pop(0)
            scenario = self._single(operation, style, variant)
            if scenario in tried:
                continue
            tried.append(scenario)
            probe = self._assess(self._run(scenario), variant)
            # A correction that is refused for another reason has come further, too.
            is_further = (
                best is not None
                and style.fields != best[0].fields
                and _progress(probe) == _progress(best[1])
                and probe.response.body != best[1].response.body
            )
            if best is None or is_further or _progress(probe) > _progress(best[1]):
                best = (style, probe)
                pending = list(self._alternatives(operation, style, probe))
            if self._is_enough(operation, probe) or not probe.can_run:
                break
            if asks_for_login(probe.response) and asks_for_login(best[1].response):
                login = next(logins, None)
                pending += [(replace(best[0], login=login), variant)] if login else []
            elif corrected := self._correct(style, scenario, probe):
                pending.insert(0, (corrected, variant))
        assert best is not None  # the first style is always tried
        self.catalog.styles[operation], probe = best
        if best[0].fill and not self.catalog.is_page(operation) and probe.outcome != Outcome.FAILED:
            self.catalog.api_style = RequestStyle(fill=best[0].fill, media_type=best[0].media_type)
        if not probe.can_run:
            self.catalog.leave_out(operation, probe.exception)
        elif probe.response.status == HTTPStatus.METHOD_NOT_ALLOWED and not operation.documented:
            self.catalog.leave_out(operation, "the method is not allowed")
        if best[0].login is not None and probe.outcome != Outcome.FAILED and len(self.probes) == 0:
            self.catalog.login = best[0].login  # the first success shows where the token belongs
        return probe

    def _correct(
        self, style: RequestStyle, scenario: Scenario, probe: Probe
    ) -> RequestStyle | None:
        """Return a style corrected from the error of a failed probe, or None if it gives no hint."""
        if probe.outcome != Outcome.FAILED or scenario.at_once[0]["method"] == "GET":
            return None
        missing = re.match(r"\w*KeyError: .*?('\w+')", probe.exception)
        if missing:  # a page may add a field to its form by script
            style = replace(style, fill=style.fill and "added")
            request = {**scenario.at_once[0], "body": {}} if style.fill else scenario.at_once[0]
            return correct_style(style, request, f"{missing[1]} is missing")
        if style.fill and not isinstance(probe.response.body, dict):
            return None
        return correct_style(style, scenario.at_once[0], probe.response.body)

    def _assess(self, observation: Observation, variant: int) -> Probe:
        """Classify the observation of an operation as failed, accepted or wrote."""
        response = observation.response
        changed = {access.table for access in observation.accesses if access.changed_rows}
        if response.status in (401, 403, 404, 405):
            self._bookkeeping |= changed
        if not 0 < response.status < 400 or asks_for_login(response):
            outcome = Outcome.FAILED
        else:
            outcome = Outcome.WROTE if any(map(self.is_data, changed)) else Outcome.ACCEPTED
        return Probe(
            outcome,
            response,
            observation.accesses,
            observation.exception,
            variant,
            not observation.is_refused,
            observation.effects,
        )

    def has_other_effect(self, operation: ApiOperation) -> bool:
        """Return whether an operation changes something without a statement that demi sees.

        That shows in memory, files or outgoing calls, in final reads, or in the response to its repetition.
        """
        probe = self.probe(operation)
        if any(
            access.changed_rows and _SESSION_TABLE.match(access.table) for access in probe.accesses
        ):
            return (
                True  # A session is no data, but its races are compared, and so count as searched.
            )
        twice = build_scenario(self.catalog, Pair(operation, operation), probe.variant)
        before = self._run(replace(twice, at_once=())).run
        first = (*twice.first, twice.at_once[0])
        after = self._run(replace(twice, first=first, at_once=twice.at_once[:1])).run

        def outcome(results: Sequence[HttpResult | None]) -> list[object]:
            """Return the content of results. If statements were seen, they have told of the tables."""
            kept = (
                entry
                for entry in results
                if entry and not (probe.accesses and entry.operation.startswith(TABLE))
            )
            return [(entry.operation, entry.status, entry.body) for entry in kept]

        return outcome((*before.then, *after.first[-1:])) != outcome((*after.then, *after.at_once))

    def is_data(self, table: str) -> bool:
        """Return whether a table holds application data, and not only sessions or records of visits."""
        return table not in self._bookkeeping and _SESSION_TABLE.match(table) is None

    def _is_enough(self, operation: ApiOperation, probe: Probe) -> bool:
        """Return whether a probe shows that its operation works.

        A form that is shown again has status 200, so for pages only a write counts.
        """
        if probe.outcome != Outcome.ACCEPTED:
            return probe.outcome == Outcome.WROTE
        return operation.method == "GET" or not (probe.accesses and self.catalog.has_tables)

    def _alternatives(
        self, operation: ApiOperation, style: RequestStyle, probe: Probe
    ) -> Iterator[tuple[RequestStyle, int]]:
        """Yield the styles and variants that may get further than a probe, the likeliest first."""
        status = probe.response.status
        if status == HTTPStatus.METHOD_NOT_ALLOWED:
            return
        if asks_for_login(probe.response):
            if status == 403 and not operation.documented:  # perhaps for want of a CSRF token
                yield replace(style, fill="merged", media_type="application/json"), 0
                yield replace(style, fill=style.fill or "merged"), 0
            return
        yield from ((branch, 0) for branch in self._branches(operation, style))
        for earlier in self._earlier_with_jobs(operation)[-1:]:
            yield replace(style, before_job_of=earlier), 0
        other_ids = [(replace(style, producer=None), 0), (replace(style, producer=1), 0)]
        if status == 404:  # without pages, ids come from responses and not from unrelated links
            yield from [*other_ids, (replace(style, fill=""), 0)]
        if style.fill:
            yield from ((replace(style, fill=fill), 0) for fill in ("required", "merged"))
        elif status != 415:
            yield replace(style, optionals=Optionals.NONE), 0
        if (
            not operation.documented
            and operation.method != "GET"
            and probe.outcome == Outcome.FAILED
        ):
            is_json = "json" in (style.media_type or operation.media_type)
            yield replace(style, media_type=URLENCODED if is_json else "application/json"), 0
        if probe.outcome == Outcome.ACCEPTED and style.fill:
            return
        if status in (400, 409, 422) and "{" in operation.path and operation.schema is None:
            yield replace(style, second_ids=True), 0
        for earlier in self._writers_of_tables_read(operation, probe)[:2]:
            yield replace(style, after=(*style.after, earlier)), 0
        yield from other_ids[:1]
        if probe.outcome == Outcome.FAILED:
            yield replace(style, number_examples=True), 0
            yield from ((style, variant) for variant in (1, 2, 3))

    def _branches(self, operation: ApiOperation, style: RequestStyle) -> Iterator[RequestStyle]:
        """Yield a style for each value of the fields by which a handler selects what it does."""
        for name, schema in properties_of(self.catalog.document, operation.schema).items():
            for value in (
                schema["enum"] if isinstance(schema, Mapping) and SELECTS in schema else ()
            ):
                yield replace(style, fields={**style.fields, name: {"const": value}}, file_types=())

    def has_job(self, operation: ApiOperation) -> bool:
        """Return whether a probe has shown that an operation makes a background worker write."""
        accesses = self.probes[operation].accesses if operation in self.probes else ()
        return any(access.by_job and access.changed_rows for access in accesses)

    def _earlier_with_jobs(self, operation: ApiOperation) -> list[ApiOperation]:
        """Return the operations that are sent before an operation and enqueue a job."""
        setup = build_single(self.catalog, operation).first
        earlier = (self.catalog.by_name.get(request["operation"]) for request in setup)
        return [entry for entry in earlier if entry is not None and self.has_job(entry)]

    def _writers_of_tables_read(self, operation: ApiOperation, probe: Probe) -> list[ApiOperation]:
        """Return the operations that fill the table that a request looked at last."""
        last = next(
            (access.table for access in reversed(probe.accesses) if self.is_data(access.table)), ""
        )
        return [
            writer
            for writer, known in self.probes.items()
            if writer is not operation
            and writer.method != "DELETE"
            and known.outcome == Outcome.WROTE
            if any(access.changed_rows and access.table == last for access in known.accesses)
        ]

    def find_limit(self, operation: ApiOperation) -> Pair | None:
        """Repeat a request until it is refused, as by a quota, and return a pair that races for the last
        allowed use, or None if no limit is found.
        """
        variant = self.probe(operation).variant
        for numbered in (False, True):
            pair = Pair(operation, operation, repeats=REPEATS_MAX, numbered=numbered)
            scenario = build_repetition(self.catalog, pair, variant)
            if numbered and scenario.first[-1] == scenario.first[-2]:
                return None
            statuses = [
                response.status for response in self._run(scenario).run.first[-REPEATS_MAX:]
            ]
            accepted = next((index for index, status in enumerate(statuses) if status >= 400), 0)
            if accepted != 1:
                return replace(pair, repeats=accepted - 1) if accepted else None
        return None


def _is_alternative(method: LoginMethod, usual: LoginMethod) -> bool:
    """Return whether a login method uses another endpoint, or Basic authentication, for the same user."""
    is_same_user = method.register is usual.register and (usual.scheme == Scheme.TEST_USER) == (
        method.scheme == Scheme.TEST_USER
    )
    return is_same_user and method.login is not usual.login and not method.by_email


def _progress(probe: Probe) -> int:
    """Rank how far a request got: past the login, past the lookup, past validation, to a write."""
    if probe.outcome != Outcome.FAILED:
        return 4 if probe.outcome == Outcome.WROTE else 3
    if asks_for_login(probe.response):
        return 0
    return 1 if probe.response.status in (404, 405, 415) else 2
