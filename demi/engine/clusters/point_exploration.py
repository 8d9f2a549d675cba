"""Explore the fault points of a target under each value of its `vary`, and keep the progress in a file."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping
from contextlib import AbstractContextManager
from math import inf
from pathlib import Path
from typing import NamedTuple

import msgspec

from demi.core.errors import UsageError
from demi.core.exercise import NEEDS_NO_WORKER, Exercise
from demi.core.formatting import plural
from demi.core.invariant import Violation
from demi.core.phase import STARTING, current_phase
from demi.core.target import Config, variable_settings
from demi.dpor.tally import SearchEnd
from demi.engine.clusters.points import PointSearch, Pool, SavedSearch, record_cause
from demi.engine.explore import Procedure
from demi.engine.saved_searches import POINTS_FORMAT, list_versions, write_checkpoint
from demi.fuzzer.clusters.control import weigh_chosen_runs
from demi.fuzzer.clusters.points.causes import Cause, is_same_error
from demi.fuzzer.clusters.points.point_trial import Group
from demi.fuzzer.clusters.points.request_selection import list_undeclared
from demi.fuzzer.clusters.points.survey import Survey
from demi.scheduler.execute import Subject, with_config
from demi.trace.model import Trace

ITEMS_SHOWN = 3


class _Saved(SavedSearch, kw_only=True):
    """The first search of an exploration, and the `further` ones."""

    demi: str
    seed: int
    version: int = POINTS_FORMAT
    versions: dict[str, int] = msgspec.field(default_factory=dict)
    machine: int = 0
    further: list[SavedSearch] = msgspec.field(default_factory=list)


def _read_saved(saved: Mapping[str, object]) -> _Saved:
    try:
        return msgspec.convert(saved, _Saved)
    except msgspec.ValidationError as error:
        what = f"the saved exploration is damaged: {error}"
        remedy = "delete it to start over"
        raise UsageError(what, where="--resume", remedy=remedy) from None


def list_some(items: Iterable[str]) -> str:
    whole = [*items]
    more = f"; and {len(whole) - ITEMS_SHOWN} more" if whole[ITEMS_SHOWN:] else ""
    return "; ".join(whole[:ITEMS_SHOWN]) + more


class Variant(NamedTuple):
    """The search with one value for each varied setting."""

    settings: Config
    search: PointSearch

    def __str__(self) -> str:
        return " ".join(f"{name}={value}" for name, value in self.settings.items())


class PointFinding(NamedTuple):
    variant: Variant
    cause: Cause


class PointExploration:
    """Each value of a varied setting is in some variant, though not each combination.

    Args:
        chosen: The settings that the user has given, which are not varied.

    Attributes:
        findings: The causes of all variants, without those that an earlier variant has shown.
        end: Why `run` has ended.
    """

    def __init__(
        self, subject: Subject, chosen: Iterable[str], seed: int, procedure: Procedure
    ) -> None:
        clients = subject.target.profile(subject.config).steady_clients
        assert clients is not None
        self._subject = subject
        self._procedure = procedure
        self.clients = clients
        saved = _Saved(demi="explore", seed=seed)
        self._saved = saved = _read_saved(procedure.checkpoint) if procedure.checkpoint else saved
        self._variable = variable_settings(subject.target, subject.config, chosen)
        earlier = dict(enumerate([saved, *saved.further]))
        self.variants = [
            Variant(
                {name: values[index % len(values)] for name, values in self._variable.items()},
                PointSearch(saved.seed, earlier.get(index)),
            )
            for index in range(max(map(len, self._variable.values()), default=1))
        ]
        self.searches = [variant.search for variant in self.variants]
        self.current = self.variants[0]
        self.end = SearchEnd.INTERRUPTED
        self.findings: list[PointFinding] = []
        self._resumed = 0
        self._phase = ""
        self._evidence: Exercise | None = None

    # ---- searching

    def run(self, start_pool: Callable[[Subject], Pool]) -> Generator[None]:
        """Search until all trials are made or a limit is reached. It yields several times a second."""
        deadline = time.monotonic() + (self._procedure.seconds or inf)
        while unfinished := [one for one in self.variants if not one.search.is_finished]:
            for done, variant in enumerate(unfinished):
                self.current, now = variant, time.monotonic()
                end_of_turn = now + (deadline - now) / (len(unfinished) - done)
                with self.open(variant) as subject, start_pool(subject) as pool:
                    for _ in self._take_turn(pool, end_of_turn, deadline):
                        self._collect_findings()
                        yield
                    self._phase = current_phase()
                if (limit := self._find_limit(deadline)) is not None:
                    self.end = limit
                    return
        self.end = SearchEnd.DONE

    def open(self, variant: Variant) -> AbstractContextManager[Subject]:
        return with_config(self._subject, {**self._subject.config, **variant.settings})

    def _take_turn(self, pool: Pool, end: float, deadline: float) -> Iterator[None]:
        search = self.current.search
        if search.survey is None:
            for _ in search.make_survey(pool):
                yield
                if time.monotonic() > deadline:
                    return
            search.select()
            self._resumed += len(search.results)
        made = len(search.results)

        def is_over() -> bool:
            has_had_turn = len(search.results) > made and time.monotonic() > end
            return has_had_turn or self._find_limit(deadline) is not None

        yield from search.make_trials(pool, is_over)
        yield

    def _find_limit(self, deadline: float) -> SearchEnd | None:
        if self.is_finished:
            return SearchEnd.DONE
        if 0 < self._procedure.max_executions <= self.count_results() - self._resumed:
            return SearchEnd.EXECUTIONS
        return SearchEnd.SECONDS if time.monotonic() > deadline else None

    def _collect_findings(self) -> None:
        for cause in self.current.search.causes:
            if not any(
                known is cause or (variant is not self.current and _is_same_cause(known, cause))
                for variant, known in self.findings
            ):
                self.findings.append(PointFinding(self.current, cause))

    def list_unexamined(self) -> list[Violation]:
        """Return the violations of the trials that an interruption has left without a verdict."""
        results = (result for search in self.searches for result in search.unexamined.values())
        return [result.violation for result in results if result.violation is not None]

    def record(self, finding: PointFinding, *, locate: bool) -> Trace:
        """Return the trace of a finding. Raises DivergenceError."""
        with self.open(finding.variant) as subject:
            return record_cause(subject, finding.cause, locate=locate)

    def save(self, path: Path) -> None:
        subject = self._subject
        first, *further = (one.to_saved() for one in self.searches)
        saved = msgspec.structs.replace(
            self._saved,
            points=first.points,
            results=first.results,
            further=further,
            versions=list_versions(subject.target, subject.config),
            machine=subject.world.capabilities.machine,
        )
        write_checkpoint(path, saved, self._procedure.program)

    # ---- what it has covered

    @property
    def surveys(self) -> list[Survey]:
        return [search.survey for search in self.searches if search.survey is not None]

    @property
    def is_finished(self) -> bool:
        return all(search.is_finished for search in self.searches)

    @property
    def is_complete(self) -> bool:
        has_all_phases = self.is_finished and not any(one.left_out for one in self.surveys)
        return has_all_phases and 0 < self.count_judged() == self.count_trials()

    @property
    def lacks_points(self) -> bool:
        """Whether the target works, but has no fault points."""
        return self.is_finished and not (
            self.count_trials() or any(one.left_out for one in self.surveys)
        )

    def count_trials(self) -> int:
        return sum(len(search.trials) for search in self.searches)

    def count_results(self) -> int:
        return sum(len(search.results) for search in self.searches)

    def count_flaws(self) -> Counter[str]:
        return sum((search.count_flaws() for search in self.searches), Counter[str]())

    def count_judged(self) -> int:
        return self.count_results() - self.count_flaws().total()

    def has_idle_workers(self) -> bool:
        """Return whether a target without points owes that to workers which do nothing."""
        clients = self.clients
        if not (clients.marked_workers and clients.awaits_redelivery):
            return False
        return self.weigh_evidence().control == NEEDS_NO_WORKER

    def weigh_evidence(self) -> Exercise:
        """Return the record of all surveys and trials, with the control. Call it after `run`."""
        if self._evidence is None:
            records = [one for search in self.searches for one in search.list_records()]
            with self.open(self.variants[0]) as subject:
                self._evidence = weigh_chosen_runs(subject, self._saved.seed, records)
        return self._evidence

    def explain_nothing(self) -> str:
        """Return why no trial was judged."""
        if not self.surveys:
            return f"the survey was not finished ({self._phase or STARTING}); allow more with --max-time"
        if self.count_trials():
            return "no trial was judged"
        survey = self.surveys[0]
        workers = self.clients.workers
        if survey.left_out:
            return "the servers fail without any fault"
        if not any(map(survey.may_kill, self.clients.servers)):
            return 'every trial kills a server, and the target lacks faults=["crash", ...]'
        if killable := [*filter(survey.may_kill, workers)]:
            return f"no request was sent, and no file was written, by {' or '.join(killable)}"
        if survey.visits:
            return "only servers that may not crash write files"
        return "the servers write no file while they start or work; switch their persistence on"

    def list_blind_spots(self) -> list[str]:
        spots = [spot for survey in self.surveys for spot in self._list_unsurveyed(survey)]
        spots += (f"the setting {one}" for one in self.variants[1:] if one.search.survey is None)
        if len(self._variable) > 1:
            spots.append("other combinations of the values of vary")
        left = Counter(
            one.group for search in self.searches for one in search.trials[len(search.results) :]
        )
        if self.clients.possible_workers:
            spots += (f"{plural(left[one], 'trial')} {one.value}" for one in Group if left[one])
        if any(survey.requests for survey in self.surveys):
            spots.append("requests that the workload does not cause, and several faults in one job")
        if any(survey.visits for survey in self.surveys):
            spots.append(
                "code that the workload does not reach, and missing syncs, which demi fuzz finds"
            )
        return [*dict.fromkeys(spots)]

    def _list_unsurveyed(self, survey: Survey) -> Iterator[str]:
        for phase, reason in survey.left_out.items():
            yield f"{phase}: {reason}"
        if spared := [name for name in self.clients.servers if not survey.may_kill(name)]:
            yield f"{', '.join(spared)}, which the target does not let crash"
        if survey.requests and (undeclared := list_undeclared(survey)):
            yield f"{' and '.join(undeclared.values())}, since faults= lacks {' and '.join(undeclared)}"
        if survey.unwatched:
            yield (
                f"the requests of {', '.join(survey.unwatched)}; mark a worker with"
                " demi.Server(..., worker=True)"
            )
        if survey.client_requests:
            yield "kills and lost responses between the requests of one client operation"
        else:
            yield "faults between the requests of one client operation"
        if survey.not_upgraded:
            yield f'the upgrade of {", ".join(survey.not_upgraded)}, which needs faults=["upgrade", ...]'
        if survey.mapped_files:
            yield f"stores through mmap, which are no calls: {list_some(sorted(survey.mapped_files))}"
        if growing := survey.list_growing_files():
            yield (
                f"the cleanup of {list_some(growing)}, which were created but never removed; lower the"
                " server's thresholds, or let the workload remove data"
            )
        if not survey.is_saturated:
            yield "later work, since new points still appeared when the survey ended"


def _is_same_cause(first: Cause, second: Cause) -> bool:
    """Return whether the causes of two variants are one. Their steps and points cannot be compared."""
    if first.violation.fingerprint != second.violation.fingerprint:
        return False
    if first.handlers and second.handlers:
        return first.handlers == second.handlers
    places: list[set[object]] = [
        {(one.point.call, one.point.effect, one.stack) for one in cause.trials}
        if cause.needs_point
        else {None}
        for cause in (first, second)
    ]
    return bool(places[0] & places[1]) and is_same_error(first.result.error, second.result.error)
