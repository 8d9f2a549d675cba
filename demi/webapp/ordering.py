"""Decide which scenario each run of a search tests, so that the budget goes where requests conflict.

1. Each operation is probed and raced against itself, which is where most races are. A large
   application gets one scenario for each operation before any gets a second. Races with the background
   jobs of the operations so far come at the same time, and so do the runs that lose a response.
2. The pairs whose statements conflict twice follow, those on rarely used tables first. Then come the
   crashes, each of which costs a start of the application.
3. From then on, these pairs come again with other values, and every fourth scenario is one of the other
   pairs. None is dropped, because requests may also share memory or files.

The order depends only on sequential runs, so every worker process computes the same one.
"""

from __future__ import annotations

import re
from bisect import bisect_right
from collections import Counter, defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import count, islice

from demi.core.errors import TargetError
from demi.history.serial import Scenario
from demi.racing.faults import Fault, FaultKind
from demi.webapp.accesses import Access, count_conflicts
from demi.webapp.faults import faults_for, with_fault
from demi.webapp.probing import Outcome, Prober
from demi.webapp.requests.operations import ApiOperation
from demi.webapp.scenarios import JOB_RELATIONS, Pair, Relation, build_scenario

SCHEDULES_PER_SCENARIO = 4
"""Consecutive in-process runs that test a scenario whose requests may conflict."""
SEED_PERIOD = 1 << 16
"""Seeds after which the order begins again, with other values."""
LIKELY_PER_OTHER = 3
_FORM = re.compile(r"new|add|create|edit|update|regist|sign")
VARIANTS_PER_PASS = 6
"""A pair is tested plain and prepared, then with varied values, then with a third request."""


@dataclass(frozen=True, slots=True)
class Visit:
    """One entry in the sequence of scenarios that a search tests."""

    pair: Pair
    variant: int
    schedules: int
    """How many runs it gets where each run is one schedule."""
    fault: Fault | None = None
    """If given, the first request runs alone with this fault."""


class Ordering:
    """The endless sequence of the scenarios of one application, computed as far as it is needed."""

    def __init__(self, prober: Prober, injects_faults: bool = False) -> None:
        self._injects_faults = injects_faults
        self.prober = prober
        self.catalog = prober.catalog
        self.pass_length = 0
        """The visits after which every pair has been tested; 0 until the sequence has come that far."""
        self._visits: list[Visit] = []
        self._first_runs: list[int] = []
        self._earlier_runs: list[int] = []
        self._runs_by_pair = Counter[Pair]()
        self._sequence = self._generate()

    def visit(self, index: int) -> Visit:
        """Return the n-th entry in the sequence of scenarios to test."""
        while len(self._visits) <= index:
            visit = next(self._sequence)
            if not {visit.pair.first.name, visit.pair.second.name}.isdisjoint(
                self.catalog.left_out
            ):
                if all(operation.name in self.catalog.left_out for operation in self.operations()):
                    raise TargetError(
                        f"no operation can run: {self.catalog.left_out[visit.pair.first.name]}"
                    )
                continue
            last = self._visits[-1].schedules if self._visits else 0
            self._first_runs.append(sum(self._first_runs[-1:]) + last)
            self._earlier_runs.append(self._runs_by_pair[visit.pair])
            self._runs_by_pair[visit.pair] += 0 if visit.fault else visit.schedules
            self._visits.append(visit)
        return self._visits[index]

    def scenario(self, index: int, draws: int = 0) -> Scenario:
        """Build the scenario at position `index` of the test sequence. `draws` selects its random request
        values.
        """
        visit = self.visit(index)
        scenario = build_scenario(self.catalog, visit.pair, visit.variant, draws)
        return with_fault(scenario, visit.fault) if visit.fault else scenario

    def index_of_run(self, number: int) -> int:
        """Return the position in the test sequence of the scenario that run `number` tests; each scenario
        takes one run per schedule.
        """
        while not self._visits or self._first_runs[-1] + self._visits[-1].schedules <= number:
            self.visit(len(self._visits))
        return bisect_right(self._first_runs, number) - 1

    def scenario_for_seed(self, seed: int) -> tuple[Scenario, int]:
        """Return the scenario that a seed tests, and how many earlier seeds tested the same pair."""
        draws, number = divmod(seed, SEED_PERIOD)
        index = self.index_of_run(number)
        return self.scenario(index, draws), self._earlier_runs[index] + number - self._first_runs[
            index
        ]

    def operations(self) -> list[ApiOperation]:
        """Return the operations in the order in which they are probed: creation first, reads last."""
        catalog = self.catalog

        def cost(writer: ApiOperation) -> tuple[bool, int, bool]:
            """Return the sort key that puts cheap writing operations first.

            Pages take more requests than an API, and a POST to a list is often only its search form.
            """
            is_page = catalog.is_page(writer)
            return (
                is_page,
                writer.path.count("{"),
                is_page and not _FORM.search(writer.last_segment),
            )

        return [*sorted(catalog.writers, key=cost), *catalog.readers]

    def _generate(self) -> Iterator[Visit]:
        """Yield the visits in order: each operation against itself, then conflicting pairs, then the rest."""
        likely: list[Pair] = []
        postponed: list[Visit] = []
        probed: list[ApiOperation] = []
        for operation in self.operations():
            probe = self.prober.probe(operation)
            pair = Pair(operation, operation)
            for with_job in self._pairs_with_jobs(operation, probed):
                likely.append(with_job)
                yield Visit(with_job, self.prober.probe(with_job.first).variant, 1)
            probed.append(operation)
            visits = []
            if self._may_conflict(operation, operation):
                likely.append(pair)
                visits = [
                    Visit(pair, probe.variant ^ odd, SCHEDULES_PER_SCENARIO) for odd in (0, 1)
                ]
            if self.catalog.is_large:  # a short search should reach every operation that writes
                urgent = 0 if self._is_opaque(operation) else 1
                visits, postponed = visits[:urgent], postponed + visits[urgent:]
            # At least one run, so that the search reports progress and checks its time between probes.
            yield from visits or [Visit(pair, probe.variant, 1)]
            yield from self._with_faults(operation, FaultKind.LOST_RESPONSE)
        yield from postponed
        for operation in [
            pair.first
            for pair in likely
            if pair.relation == Relation.IDENTICAL and pair.first.method in ("POST", "PUT", "PATCH")
        ]:
            probe = self.prober.probe(operation)
            limit = None if probe.outcome == Outcome.FAILED else self.prober.find_limit(operation)
            likely += [limit] if limit else []
            yield Visit(
                limit or Pair(operation, operation),
                probe.variant,
                2 * SCHEDULES_PER_SCENARIO if limit else 1,
            )
        for pair in self._rank_conflicting_pairs():
            likely.append(pair)
            yield from (Visit(pair, variant, SCHEDULES_PER_SCENARIO) for variant in (0, 1))
        for operation in probed:
            yield from self._with_faults(operation, FaultKind.CRASH)
        yield from self._repeat(likely)

    def _with_faults(self, operation: ApiOperation, kind: FaultKind) -> Iterator[Visit]:
        """Yield a visit for each fault of one kind that an operation can suffer."""
        probe = self.prober.probe(operation)
        if self._injects_faults and probe.outcome != Outcome.FAILED:
            faults = (fault for fault in faults_for(probe.effects) if fault.kind is kind)
            yield from (
                Visit(Pair(operation, operation), probe.variant, 1, fault) for fault in faults
            )

    def _repeat(self, likely: list[Pair]) -> Iterator[Visit]:
        """Alternate between further variants of the likely pairs and all other pairs."""
        known = set(likely)

        def revisit_likely() -> Iterator[Visit]:
            """Yield ever new variants of the pairs that are likely to conflict."""
            for variant in count(2, 2) if likely else ():
                for pair in likely:
                    yield from (
                        Visit(pair, variant + odd, SCHEDULES_PER_SCENARIO) for odd in (0, 1)
                    )

        def visit_others(variant: int) -> Iterator[Visit]:
            """Return the visits of one variant for all pairs that are not likely to conflict."""
            pairs = (pair for pair in self._all_pairs() if pair not in known)
            return (Visit(pair, variant, SCHEDULES_PER_SCENARIO) for pair in pairs)

        again = revisit_likely()
        owed = len(likely) * (VARIANTS_PER_PASS - 2)
        for variant in count():
            for other in visit_others(variant):
                yield other
                share = min(LIKELY_PER_OTHER, owed) if not self.pass_length else LIKELY_PER_OTHER
                yield from islice(again, share)
                owed = max(owed - share, 0)
            yield from islice(again, owed or 2 * len(likely) * bool(self.pass_length))
            owed = 0
            self.pass_length = self.pass_length or len(self._visits)

    def _accesses(self, operation: ApiOperation) -> list[Access]:
        """Return the accesses to data tables that an operation made when it was probed."""
        accesses = self.prober.probe(operation).accesses
        return [access for access in accesses if self.prober.is_data(access.table)]

    def _pairs_with_jobs(
        self, operation: ApiOperation, earlier: list[ApiOperation]
    ) -> Iterator[Pair]:
        """Yield the races between an operation or its job, and the requests and jobs of those before it."""

        def accesses(entry: ApiOperation, by_job: bool) -> list[Access]:
            """Return the accesses that an operation's job makes, or those of its request."""
            probe = self.prober.probe(entry)
            if probe.outcome == Outcome.FAILED or (by_job and not self.prober.has_job(entry)):
                return []
            return [access for access in self._accesses(entry) if access.by_job == by_job]

        pairs = [Pair(operation, operation, relation) for relation in JOB_RELATIONS]
        for other in earlier:
            if self.prober.has_job(other) or self.prober.has_job(operation):
                pairs.append(Pair(operation, other, Relation.EARLIER_JOB))
                pairs.append(Pair(other, operation, Relation.EARLIER_JOB))
                pairs.append(Pair(operation, other, Relation.TWO_JOBS))
        for pair in pairs:
            first = accesses(pair.first, pair.relation == Relation.TWO_JOBS)
            # A job that begins too early needs only one conflict: it misses what its request writes.
            needed = 1 if pair.relation == Relation.OWN_JOB else 2
            if count_conflicts(first, accesses(pair.second, True)) >= needed:
                yield pair

    def _is_opaque(self, operation: ApiOperation) -> bool:
        """Return whether an operation may keep state that no database statement shows."""
        probe = self.prober.probe(operation)
        if operation.method == "GET":
            return not self.catalog.has_tables and "{" in operation.path  # it may count visitors
        return probe.outcome != Outcome.FAILED and not any(
            access.writes for access in self._accesses(operation)
        )

    def _may_conflict(self, first: ApiOperation, second: ApiOperation) -> bool:
        """Return whether two operations could race, judging by the tables that they access."""
        probe = self.prober.probe(first)
        if first is second and self._is_opaque(first):
            return not (probe.accesses and self.catalog.is_page(first))
        return (
            probe.outcome != Outcome.FAILED
            and count_conflicts(self._accesses(first), self._accesses(second)) > 1
        )

    def _rank_conflicting_pairs(self) -> list[Pair]:
        """Return the pairs of operations that share tables, the most conflicting first."""
        if not self.catalog.has_tables:
            return [pair for pair in self._all_pairs() if pair.relation != Relation.IDENTICAL]
        users: dict[str, list[ApiOperation]] = defaultdict(list)
        positions = {operation: index for index, operation in enumerate(self.operations())}
        for operation in positions:
            for table in dict.fromkeys(access.table for access in self._accesses(operation)):
                users[table].append(operation)
        scores = Counter[tuple[ApiOperation, ApiOperation]]()
        writers = [
            operation
            for operation in positions
            if self.prober.probe(operation).outcome == Outcome.WROTE
        ]
        is_writer = set(writers)
        for writer in writers:
            for table in dict.fromkeys(
                access.table for access in self._accesses(writer) if access.writes
            ):
                for other in users[table]:
                    in_order = other not in is_writer or positions[writer] <= positions[other]
                    scores[(writer, other) if in_order else (other, writer)] += (
                        1000 // len(users[table]) + 1
                    )
        ranked = sorted(
            scores,
            key=lambda pair: (pair[1] not in is_writer, pair[0] is not pair[1], -scores[pair]),
        )
        ranked += [(entry, entry) for entry in self.catalog.writers if self._is_opaque(entry)]
        return [
            pair
            for first, second in ranked
            if self._may_conflict(first, second)
            for pair in self._pairs_of(first, second)
            if pair.relation != Relation.IDENTICAL
        ]

    def _all_pairs(self) -> Iterator[Pair]:
        """Yield each operation with itself, then the pairs with a writer, those on one resource first."""
        operations = self.operations()
        wrote = {entry for entry in operations if self.prober.probe(entry).outcome == Outcome.WROTE}
        writers = [entry for entry in operations if entry.method != "GET" or entry in wrote]
        readers = [entry for entry in operations if entry.method == "GET" and entry not in wrote]
        for writer in writers or readers:
            yield from self._pairs_of(writer, writer)
        for same_resource in (True, False):
            for index, writer in enumerate(writers):
                for other in (*writers[index + 1 :], *readers):
                    if (writer.resource == other.resource) == same_resource:
                        yield Pair(writer, other, Relation.DIFFERENT)

    def _pairs_of(self, first: ApiOperation, second: ApiOperation) -> Iterator[Pair]:
        """Yield the ways to race two operations: identical requests, two users, or different values."""
        if first is not second:
            yield Pair(first, second, Relation.DIFFERENT)
            return
        yield Pair(first, first)
        if (
            self.catalog.login_for(first) is not None
            and len(self.catalog.authentication.given_users) != 1
        ):
            yield Pair(first, first, Relation.TWO_USERS)
        if first.schema is not None or self.catalog.style_of(first).fill:
            yield Pair(first, first, Relation.DIFFERENT)
