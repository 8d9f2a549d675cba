"""Grade a concurrent run against the sequential runs of the same requests, whatever the backend.

Every order that respects real time is a candidate, also without the requests that did not succeed. For
each candidate the state is compared first and the responses afterwards. The run gets the differences of
the candidate whose worst difference is the mildest. Sequential runs are made only when they are needed,
so a run that matches its likeliest order exactly costs one of them.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import cached_property
from itertools import combinations, permutations
from typing import Any

from demi.databases.statements import ANY_TABLE
from demi.history.serial import (
    BACK_TO_BACK,
    FILES,
    MEMORY,
    OUTGOING,
    PLAIN,
    TABLE,
    HttpResult,
    Order,
    Scenario,
    SerialRun,
    ServiceRun,
    program_key,
)
from demi.history.serial_runs import AT_ONCE_MAX, SequentialRuns, possible_orders
from demi.racing.anomaly import (
    Anomaly,
    Difference,
    Grade,
    describe_response,
    describe_rows,
    describe_value,
)
from demi.racing.comparison import Comparison, is_web_token
from demi.racing.excuses import EXCUSES, Evidence, Excuse, find_excuse, is_session_table, lower
from demi.racing.outcomes import (
    ScenarioRuns,
    UnsteadyScenario,
    read_names,
    response_name,
    state_names,
)
from demi.racing.signed_values import signed_text

Acceptance = Callable[[Difference, Sequence[str]], bool]
"""Tells whether the user accepts a difference between concurrent requests of the given operations."""

SAFE_METHODS = "GET", "HEAD", "OPTIONS"
_UPDATE_METHODS = "PUT", "PATCH"
_IDENTIFIER = re.compile(
    r"(^|_)(id|pk|uuid|code|key|slug|number|no|num|token|location|ref|reference|ticket|serial|seq"
    r"|sequence|seat|slot|position)$|[a-z](I[dD]|Number|Code|Key|Token)$"
)
_OUTCOME_FIELDS = "status", "result", "outcome", "message", "msg", "detail", "error", "location"


class GradedChecker:
    """Compares concurrent runs of one application with its sequential runs, and grades the differences by
    severity.

    Args:
        run: Makes sequential runs. Without it, `recorded` must contain all that are needed.
        recorded: What `evidence` returned for an earlier checker.
        accepts: The user's accepted anomalies.
        seeded: Whether the backend gives each request the same random stream in every run.
        back_to_back: Whether the backend can make the variant `BACK_TO_BACK`.
        counts_refusals: Whether a refusal that always changes something, such as a count of wrong PINs,
            must do so in a race too.
        excuses: The rules that lower a difference to a note.
    """

    def __init__(
        self,
        run: SerialRun | None,
        recorded: Mapping[str, object] | None = None,
        *,
        accepts: Acceptance = lambda difference, operations: False,
        seeded: bool = False,
        back_to_back: bool = True,
        counts_refusals: bool = False,
        excuses: Sequence[Excuse] = EXCUSES,
    ) -> None:
        self._counts_refusals = counts_refusals
        self._excuses = excuses
        self.runs = SequentialRuns(run, recorded)
        self.unsteady: set[str] = set()
        """The keys of the scenarios whose equal sequential runs gave different statuses."""
        self.ignored: set[str] = set()
        """The places whose numbers were not compared, because equal sequential runs differ there."""
        self._accepts = accepts
        self._seeded = seeded
        self._variants = (PLAIN, BACK_TO_BACK) if back_to_back else (PLAIN,)
        self._latest: ScenarioRuns | None = None

    def check(self, scenario: Scenario, seen: ServiceRun) -> Anomaly | None:
        """Return how a run differs from all sequential orders; None if one explains it.

        None is also returned if the scenario cannot be checked; see `is_unsteady`.
        """
        if self.is_unsteady(scenario) or len(scenario.at_once) > AT_ONCE_MAX:
            return None
        if self._latest is None or self._latest.scenario != scenario:
            self.runs.trim()
            self._latest = ScenarioRuns(self.runs, scenario, self._seeded)
        try:
            grader = _RunGrader(
                self._latest,
                self.runs.share_rows(seen),
                self._accepts,
                self._excuses,
                self._counts_refusals,
            )
            return grader.grade(self._variants)
        except UnsteadyScenario:
            self.unsteady.add(program_key(scenario))
            return None
        finally:
            self.ignored |= {re.sub(r" #\d+|\[\]", "", path) for path in self._latest.ignored_paths}

    def is_unsteady(self, scenario: Scenario) -> bool:
        """Return whether a scenario was left unchecked because its statuses depend on randomness or time."""
        return bool(self.unsteady) and program_key(scenario) in self.unsteady

    def evidence(self, scenario: Scenario) -> dict[str, object]:
        """Return the sequential runs of a scenario as JSON data, so that a replay needs no backend."""
        return self.runs.evidence(scenario)


class _RunGrader:
    """Finds the sequential order nearest to one concurrent run, and grades the differences by severity."""

    def __init__(
        self,
        runs: ScenarioRuns,
        seen: ServiceRun,
        accepts: Acceptance,
        excuses: Sequence[Excuse],
        counts_refusals: bool,
    ) -> None:
        """Prepare to compare the concurrent run `seen` with the sequential `runs`. `accepts` says which
        differences the user has accepted.
        """
        self._runs = runs
        self._scenario = runs.scenario
        self._seen = seen
        self._accepts = accepts
        self._excuses = excuses
        self._counts_refusals = counts_refusals
        self._results = {index: result for index, result in enumerate(seen.at_once) if result}
        self._operations = [request["operation"] for request in runs.scenario.at_once]
        self._all_orders = [*permutations(self._results)]
        # A request that never ended may be in the middle of a transaction, so no state was read.
        self._has_state = all(result.status for result in self._results.values()) or bool(seen.then)

    def grade(self, variants: Sequence[int]) -> Anomaly | None:
        """Return None if a sequential order explains the run, or else the anomaly for the nearest order."""
        if any(map(self._matches_exactly, possible_orders(self._seen, ()))):
            return None
        best: tuple[tuple[int, ...], Anomaly] | None = None
        for order, variant in self._candidates(variants):
            expected = self._runs.get(order, variant)
            if [*map(_status, self._seen.first)] != [*map(_status, expected.first)]:
                raise UnsteadyScenario
            found = self._find_differences(order, expected)
            if not found:
                return None
            found.sort(key=lambda difference: difference.weight, reverse=True)
            accepted = tuple(entry for entry in found if self._accepts(entry, self._operations))
            remaining = tuple(entry for entry in found if entry not in accepted)
            worst = remaining[0].grade if remaining else 0
            parts = len({entry.part for entry in remaining if entry.grade == worst})
            distance = worst, parts, -len(order), found[0].grade, len(remaining)
            if best is None or distance < best[0]:
                differences = remaining or accepted
                best = (
                    distance,
                    Anomaly(self._scenario, self._seen, order, expected, differences, accepted),
                )
        assert best is not None  # the order in which the responses arrived is always a candidate
        return best[1]

    def _candidates(self, variants: Sequence[int]) -> Iterator[tuple[Order, int]]:
        """Yield the (order, variant) pairs to compare with: full orders, then those without refused
        requests.
        """
        for variant in variants:
            yield from ((order, variant) for order in possible_orders(self._seen, ()))
        idle = [*filter(self._may_have_done_nothing, self._results)]
        for count in range(1, len(idle) + 1):
            for omitted in combinations(idle, count):
                yield from ((order, PLAIN) for order in possible_orders(self._seen, omitted))

    def _matches_exactly(self, order: Order) -> bool:
        """Return whether a sequential order gives the same outcome, without allowing for generated values."""
        expected = self._runs.get(order)
        if [*map(_status, self._seen.at_once)] != [*map(_status, expected.at_once)]:
            return False
        names = [response_name(self._scenario, position) for position in order]
        if self._has_state:
            if _read_statuses(self._seen) != _read_statuses(expected):
                return False
            names += read_names(self._scenario)
        comparison = self._runs.compare_exactly(self._seen, expected)
        stored = state_names(self._seen, expected) if self._has_state else []
        return all(comparison.has_same_shape(name, ordered=True) for name in names) and all(
            map(comparison.has_same_shape, stored)
        )

    # ---- which requests may be left out of an order

    def _may_have_done_nothing(self, position: int) -> bool:
        """Return whether a request's response suggests that it had no effect, so that a sequential order
        may omit it. Comparing the final states confirms or refutes that.

        A request that reports its usual success is never left out: that would excuse a lost update.
        """
        result = self._results[position]
        if not result.succeeded:
            return not (self._counts_refusals and self._is_counted_refusal(position))
        is_page = result.status >= 300 or isinstance(result.body, str)
        if is_page and self._seen.statements and not self._executed_write(position):
            return True  # a form that refuses often looks the same as one that succeeds
        alike = [
            order
            for order in self._all_orders
            if _outline(self._runs.get(order).at_once[position]) == _outline(result)
        ]
        if alike and self._state_is_hidden:
            return False
        return not any(self._takes_effect(position, order) for order in alike)

    def _is_counted_refusal(self, position: int) -> bool:
        """Return whether a refused request has written, as it does with this status in every order."""
        result = self._results[position]
        if result.is_error or not self._executed_write(position):
            return False
        return all(
            _status(self._runs.get(order).at_once[position]) == result.status
            and self._takes_effect(position, order)
            for order in self._all_orders
        )

    def _executed_write(self, position: int) -> bool:
        """Return whether the request at `position` ran an SQL statement that changed a table."""
        own = (entry for entry in self._seen.statements if entry.request == position)
        return any(entry.changed and entry.access.writes for entry in own)

    def _takes_effect(self, position: int, order: Order) -> bool:
        """Return whether a request changes the state at its place in a sequential order."""
        index = order.index(position)
        return self._runs.changes_state(order[:index], order[: index + 1])

    @cached_property
    def _state_is_hidden(self) -> bool:
        """Whether the requests change nothing that demi can see, so that only responses are evidence."""
        return not any(self._runs.changes_state((), order) for order in self._all_orders)

    # ---- the differences from one candidate

    def _find_differences(self, order: Order, expected: ServiceRun) -> list[Difference]:
        """List how the run differs from one sequential order, in its state and in its responses."""
        comparison = self._runs.compare(self._seen, expected, order)
        state, reads, responses = self._compare_parts(order, expected, comparison)
        evidence = self._gather_evidence(order, expected, comparison, [*state, *reads, *responses])

        def excuse_of(difference: Difference) -> Excuse | None:
            """Return the excuse that applies to a difference."""
            return find_excuse(difference, evidence, self._excuses)

        # Reads and responses only repeat a difference in the stored state, so they are not added.
        if any(excuse_of(difference) is None for difference in state):
            reads = []
        shown = (excuse for excuse in map(excuse_of, state) if excuse and excuse.shows_in_reads)
        inherited = next(shown, None)
        found = [lower(difference, excuse_of(difference)) for difference in state]
        found += [lower(difference, excuse_of(difference) or inherited) for difference in reads]
        responses = [lower(difference, excuse_of(difference)) for difference in responses]
        is_state_wrong = any(difference.grade is Grade.STATE for difference in found)
        serious = [difference for difference in responses if difference.grade > Grade.NOTE]
        if is_state_wrong and responses:
            found = [replace(difference, shows_in_responses=True) for difference in found]
        return found + (serious if serious or is_state_wrong else responses)

    def _compare_parts(
        self, order: Order, expected: ServiceRun, comparison: Comparison
    ) -> tuple[list[Difference], list[Difference], list[Difference]]:
        """Return the differences in the stored state, in the final reads, and in the responses."""
        stored = state_names(self._seen, expected) if self._has_state else []
        state = [
            difference
            for name in comparison.differing(stored)
            for difference in describe_state(name, comparison, self._seen, expected)
        ]
        names = [response_name(self._scenario, position) for position in order]
        unlike = comparison.differing(names, stored)
        responses = [*self._identifier_differences]
        for position in self._results:
            responses += self._compare_response(position, order, expected, comparison, unlike)
        return state, [*self._compare_reads(comparison, expected, stored)], responses

    def _gather_evidence(
        self,
        order: Order,
        expected: ServiceRun,
        comparison: Comparison,
        found: Sequence[Difference],
    ) -> Evidence:
        """Return what the excuses need to know about the differences from one sequential order."""
        read_tables = expected.read_tables
        if self._seen.statements:
            accesses = (statement.access for statement in self._seen.statements)
            read_tables = frozenset().union(
                *(entry.reads for entry in accesses if not entry.writes)
            )
        durations: set[str] = set()
        own, other = comparison.durations
        if found and (own or other):
            lenient = self._runs.compare(self._seen, expected, order, any_duration=True)
            rest = self._compare_parts(order, expected, lenient)
            # A note there may be a worse difference here, because its response has no longer the same shape.
            serious = {entry.place for part in rest for entry in part if entry.grade > Grade.NOTE}
            durations = {entry.place for entry in found} - serious
        turned_away = [*filter(self._was_turned_away, self._results)]
        statuses = zip(
            map(_status, self._seen.at_once), map(_status, expected.at_once), strict=True
        )
        return Evidence(
            self._operations,
            all(own == other or n in turned_away for n, (own, other) in enumerate(statuses)),
            None if read_tables is None or ANY_TABLE in read_tables else read_tables,
            {difference.table for difference in found},
            durations,
            {name for name, total in other.items() if own.get(name, 0) < total},
            turned_away,
        )

    def _was_turned_away(self, position: int) -> bool:
        """Return whether a redirect has left out all writes of its request, apart from the session.

        One that opens a new session is not among those, since that may be a login.
        """

        def written(run: ServiceRun, request: int) -> set[str]:
            """Return the tables other than sessions that a request has written."""
            own = (entry for entry in run.statements if entry.request == request)
            return {
                name for entry in own for name in entry.access.writes if not is_session_table(name)
            }

        result = self._results[position]
        seen = self._seen
        if not 300 <= result.status < 400 or not seen.statements or written(seen, position):
            return False
        others = (n for n in self._results if self._operations[n] == self._operations[position])
        return any(written(seen, other) for other in others) and not any(
            entry.request == position
            and entry.access.verb in ("INSERT", "DELETE")
            and entry.access.writes
            for entry in seen.statements
        )

    def _compare_reads(
        self, comparison: Comparison, expected: ServiceRun, stored: Sequence[str]
    ) -> Iterator[Difference]:
        """Yield the differences in the responses to the final reads."""
        names = read_names(self._scenario) if self._has_state else []
        unlike = comparison.differing(names, stored)
        for name, seen, other in zip(names, self._seen.then, expected.then, strict=False):
            part = f"final {seen.operation}"
            values = describe_response(seen), describe_response(other)
            if name in unlike or seen.status != other.status:
                text = f"Afterwards, {seen.operation} returns what it returns after no sequential order."
                for field in comparison.differing_fields(name) or [""]:
                    yield Difference(Grade.STATE, part, text, field, None, values)
            elif not comparison.has_same_shape(name, ordered=True):
                text = (
                    f"Afterwards, {seen.operation} returns the right items, but in another order."
                )
                yield Difference(Grade.NOTE, f"order of {seen.operation}", text, "", None, values)

    def _compare_response(
        self,
        position: int,
        order: Order,
        expected: ServiceRun,
        comparison: Comparison,
        unlike: Sequence[str],
    ) -> Iterator[Difference]:
        """Yield the differences in the status and body of one concurrent request's response."""
        seen = self._results[position]
        other = expected.at_once[position]
        operation, name = seen.operation, response_name(self._scenario, position)

        def about_status(grade: Grade, text: str) -> Difference:
            """Build a difference in this request's status code."""
            return Difference(grade, f"status of {operation}", text, request=position)

        if seen.is_error and not self._fails_sequentially(position):
            what = f"fails with status {seen.status}" if seen.status else "gets no response"
            yield about_status(Grade.ERROR, f"{operation} {what} only when it runs concurrently.")
        elif other is None or (other.succeeded and not seen.succeeded):
            text = f"{operation} is refused only when it runs concurrently, and changes nothing."
            yield about_status(Grade.NOTE, text)
        elif seen.succeeded and not other.succeeded:
            text = (
                f"{operation} succeeds, but sequentially it is refused with status {other.status}."
            )
            yield about_status(
                Grade.SUCCESSES if self._is_exclusive(position) else Grade.NOTE, text
            )
        elif seen.status != other.status or name in unlike:
            grade, text = self._grade_body(position, order, comparison.has_same_shape(name))
            is_unexplained = grade is Grade.NOTE and self._has_unexplained_body(position)
            if is_unexplained:
                text = f"In no sequential order does {operation} get this response."
            for field in comparison.differing_fields(name) or [""]:
                part = f"response of {operation}"
                yield Difference(grade, part, text, field, position, is_unexplained=is_unexplained)
        elif not comparison.has_same_shape(name, ordered=True):
            text = f"{operation} returns the right items, but in another order."
            yield Difference(Grade.NOTE, f"order of {operation}", text, request=position)

    def _grade_body(self, position: int, order: Order, same_shape: bool) -> tuple[Grade, str]:
        """Grade a response that differs although its request succeeded, or failed, in both runs."""
        seen = self._results[position]
        if seen.succeeded and not same_shape and self._is_exclusive(position):
            if self._state_is_hidden:
                return (
                    Grade.SUCCESSES,
                    f"{seen.operation} gets a result that no sequential order gives.",
                )
            if not self._takes_effect(position, order) and self._responds_as_if_alone(position):
                text = f"{seen.operation} reports its effect, but sequentially it finds nothing left to do."
                return Grade.SUCCESSES, text
        return (
            Grade.NOTE,
            f"The state is right, but no sequential order gives this response to {seen.operation}.",
        )

    def _has_unexplained_body(self, position: int) -> bool:
        """Return whether a request has succeeded with a body that it gets in no sequential order.

        Each response counts alone. Two increments that both report the final sum agree with no single
        order, yet each has told its client the truth.
        """
        if not self._results[position].succeeded:
            return False  # A refusal may give any reason.
        name = response_name(self._scenario, position)
        for order in self._all_orders:
            expected = self._runs.get(order)
            comparison = self._runs.compare(self._seen, expected, order)
            stored = state_names(self._seen, expected) if self._has_state else []
            if not comparison.differing([name], stored):
                return False
        return not (self._is_miscounted_page(position) or self._shows_later_update(position))

    def _is_miscounted_page(self, position: int) -> bool:
        """Return whether a read has returned a list and its count from two different moments.

        Most paginators query them separately. The count is known by being the length of a list in every
        order. The response must hold nothing that its request gets in none, such as another user's row.
        """
        if self._scenario.at_once[position].get("method") not in SAFE_METHODS:
            return False
        name = response_name(self._scenario, position)
        unknown: list[set[str]] = []
        for order in self._all_orders:
            expected = self._runs.get(order)
            result = expected.at_once[position]
            if result is None or not _counts_a_list(result.body):
                return False
            unknown.append(self._runs.compare(self._seen, expected, order).unknown_fields(name))
        return not set.intersection(*unknown)

    def _shows_later_update(self, position: int) -> bool:
        """Return whether an update has returned its record as another update of it does in some order.

        An ORM reads the record again after the commit, when the next update may have changed it. The ids
        must be those that the request gets sequentially, since another record may be another user's.
        """
        ids = dict(_identifiers(self._results[position].body))
        if not ids or self._scenario.at_once[position].get("method") not in _UPDATE_METHODS:
            return False
        name = response_name(self._scenario, position)
        for order in self._all_orders:
            expected = self._runs.get(order)
            own = expected.at_once[position]
            if own is None or dict(_identifiers(own.body)) != ids:
                continue
            for later in order[order.index(position) + 1 :]:
                responses = [*expected.at_once]
                responses[position] = expected.at_once[later]
                exchanged = replace(expected, at_once=tuple(responses))
                if self._runs.compare(self._seen, exchanged, order).has_same_shape(name):
                    return True
        return False

    def _responds_as_if_alone(self, position: int) -> bool:
        """Return whether a request, run alone, changes the state and gets a response of the same shape as
        in the concurrent run.
        """
        alone = (position,)
        comparison = self._runs.compare(self._seen, self._runs.get(alone), alone)
        is_alike = comparison.has_same_shape(response_name(self._scenario, position))
        return is_alike and self._takes_effect(position, alone)

    def _fails_sequentially(self, position: int) -> bool:
        """Return whether a request ends in a server error in some sequential order."""
        results = (self._runs.get(order).at_once[position] for order in self._all_orders)
        return any(result is not None and result.is_error for result in results)

    def _is_exclusive(self, position: int) -> bool:
        """Return whether an extra success of this request counts as harmful, as it does for a write."""
        request = self._scenario.at_once[position]
        return request.get("method") not in SAFE_METHODS or self._takes_effect(
            position, (position,)
        )

    @cached_property
    def _identifier_differences(self) -> list[Difference]:
        """Report ids that two requests share although no sequential order gives that, or vice versa."""
        found = []
        for first, second in combinations(self._results, 2):
            seen = _compare_identifiers(self._seen, first, second)
            for field, is_shared in seen.items():
                runs = map(self._runs.get, self._all_orders)
                sequential = {_compare_identifiers(run, first, second).get(field) for run in runs}
                if sequential == {not is_shared} and self._is_exclusive(first):
                    text = (
                        f"Two requests receive the same {field}, but sequentially each gets its own."
                        if is_shared
                        else f"Each request receives its own {field}, but sequentially both get the same."
                    )
                    part = f"response of {self._operations[first]}"
                    found.append(Difference(Grade.SUCCESSES, part, text, field, first))
        return found


def describe_state(
    name: str, comparison: Comparison, run: ServiceRun, expected: ServiceRun
) -> list[Difference]:
    """Describe how one table, variable or outgoing channel differs from the sequential run."""
    # The keys of a variable are often data, which would make its place too narrow to accept.
    fields = [] if name.startswith(MEMORY) else comparison.differing_fields(name)
    if name.startswith(MEMORY):
        first, second = (_content(entry, name) for entry in (run, expected))
        values = describe_value(first) or "nothing", describe_value(second) or "nothing"
    else:
        seen, other = comparison.unmatched_rows(name)
        if name.startswith(OUTGOING) or not (seen or other) or not fields:
            seen, other = comparison.changed_rows(name)
        values = describe_rows(name, seen, fields), describe_rows(name, other, fields)
        fields = _key_patterns(comparison.unmatched_rows(name)) or fields
    if name.startswith(OUTGOING):
        text = f"The concurrent requests send other messages ({name}) than any sequential order."
    else:
        what = {
            TABLE: name,
            MEMORY: f"the variable {name.removeprefix(MEMORY)}",
            FILES: "the files",
        }
        subject = next(text for prefix, text in what.items() if name.startswith(prefix))
        text = f"The concurrent requests leave {subject} in a state that no sequential order gives."
    return [Difference(Grade.STATE, name, text, field, None, values) for field in fields or [""]]


def _key_patterns(sides: Sequence[Sequence[Any]]) -> list[str]:
    """Return the key patterns, such as `cart:*`, in the rows of a key-value store, or [] for other rows.
    Reports use them in place of column names.
    """
    rows = [row for side in sides for row in side]
    if not all(isinstance(row, Mapping) and {"key", "value"} <= row.keys() for row in rows):
        return []
    return sorted(
        {re.sub(r"(?<=:).*|[\w-]*\d[\w-]*", "*", str(row["key"]), flags=re.S) for row in rows}
    )


def _compare_identifiers(run: ServiceRun, first: int, second: int) -> dict[str, bool]:
    """Map each id field in the responses at two positions to whether both have the same value. The result
    is empty unless both are successes of the same operation.
    """
    result = run.at_once[first]
    other = run.at_once[second]
    if result is None or other is None or result.operation != other.operation:
        return {}
    if not (result.succeeded and other.succeeded):
        return {}
    own = dict(_identifiers(result.body))
    others = dict(_identifiers(other.body))
    return {field: value == others[field] for field, value in own.items() if field in others}


def _identifiers(body: object, prefix: str = "") -> Iterator[tuple[str, object]]:
    """Yield the name and value of each identifying field in a response body, up to one level deep."""
    for name, value in body.items() if isinstance(body, Mapping) else ():
        if isinstance(value, Mapping) and not prefix:
            yield from _identifiers(value, f"{name}.")
        elif _IDENTIFIER.search(name) and type(value) in (int, str) and not _is_signed(value):
            yield prefix + name, value


def _counts_a_list(body: object) -> bool:
    """Return whether a response body has a list, and a number that is its length."""
    values = [*_field_values(body)]
    lengths = {len(value) for value in values if isinstance(value, list | tuple)}
    return any(type(value) is int and value in lengths for value in values)


def _field_values(body: object) -> Iterator[object]:
    """Yield the values of an object's fields, and of the objects in those."""
    if isinstance(body, Mapping):
        for value in body.values():
            yield value
            yield from _field_values(value)


def _is_signed(value: object) -> bool:
    """Return whether a value is signed. Two such values are equal if they were made in the same second."""
    return is_web_token(value) or signed_text(str(value)) is not None


def _outline(result: HttpResult | None) -> object:
    """Return the parts of a response that say how the request went, without its data."""
    if result is None:
        return None
    if not isinstance(result.body, Mapping):
        body = result.body
        return result.status, body if isinstance(body, bool) else type(body) is str and _mask(body)
    return result.status, {
        name: value if isinstance(value, bool) else name in _OUTCOME_FIELDS and _mask(str(value))
        for name, value in result.body.items()
    }


def _mask(text: str) -> str:
    """Remove numbers, and words that are long enough to be tokens."""
    return re.sub(r"[\w-]*\d[\w-]*|[\w-]{16,}", "", text)


def _status(result: HttpResult | None) -> int | None:
    """Return the status code of a response, or None if there was no response."""
    return None if result is None else result.status


def _read_statuses(run: ServiceRun) -> list[int]:
    """Return the status codes of a run's final reads."""
    return [result.status for result in run.then if not result.is_state]


def _content(run: ServiceRun, name: str) -> object:
    """Return the final content of the named piece of state, or None."""
    return next((result.body for result in run.then if result.operation == name), None)
