"""Make the runs of a search of an in-process application, in one worker process."""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial

from demi.core.errors import DemiError, DivergenceError
from demi.core.target import Config, Scope
from demi.fuzzer.plan import FuzzPlan, program_of
from demi.fuzzer.results import Block, FoundRun
from demi.fuzzer.run import RunSpan, fill_block, one_run
from demi.racing.checker import describe_unsteady
from demi.scheduler.execute import Subject, usual_causes
from demi.scheduler.outcome import ExitReason
from demi.trace.model import Trace
from demi.webapp.funnel import FunnelRecorder
from demi.webapp.inprocess.backend import InProcessBackend
from demi.webapp.inprocess.forked_backend import ForkedBackend
from demi.webapp.inprocess.forks import START_SEED
from demi.webapp.ordering import SEED_PERIOD, Ordering

_UNFINISHED = None, ExitReason.STEPS, ExitReason.STOPPED
"""The ends of runs that never came to be compared with the sequential ones."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ApplicationScope(Scope):
    """The callbacks that a search needs from the target of an in-process application."""

    ordering: Callable[[Config], Ordering]
    backend: Callable[[Config], InProcessBackend]


class InProcessSearch:
    """A worker that makes blocks of runs, and records how far each API operation got."""

    def __init__(self, shared: Subject, scope: ApplicationScope, plan: FuzzPlan, keep: int) -> None:
        """Set up a worker that collects `keep` violations. It takes over the parent's started application
        in `shared` if possible, and otherwise builds its own.
        """
        backend = scope.backend(shared.config)
        self._forks = backend if isinstance(backend, ForkedBackend) else None
        backend.forget_world()
        if self._forks is not None and self._forks.adopt_template(shared.world):
            self._subject = shared
        else:
            self._subject = Subject(shared.target, dict(shared.config))
        self._plan = plan
        self._keep = keep
        self._ordering = scope.ordering(shared.config)
        self._funnel = FunnelRecorder(self._ordering)
        self._notices: set[str] = set()
        self._traces: dict[object, FoundRun] = {}

    def __call__(self, span: RunSpan) -> Block:
        """Make the runs of a span of seeds, and return their results as one block."""
        block = Block(span.first, span.last, span.first)
        if self._forks is None:
            fill_block(
                self._subject, self._plan, block, self._keep, None, span.seconds, span.longest
            )
        else:
            self._fill_by_forking(self._forks, block, span.seconds)
        self._notices.update(text for _, text in block.notices)
        for number, end in zip(range(block.first, block.done), block.ends, strict=False):
            index = self._ordering.index_of_run((self._plan.seed + number) % SEED_PERIOD)
            names = self._ordering.visit(index).pair.names
            was_judged = end not in _UNFINISHED and describe_unsteady(names) not in self._notices
            block.activity.append((number, self._funnel.record(index, was_judged)))
        return block

    def _fill_by_forking(self, forks: ForkedBackend, block: Block, seconds: float) -> None:
        """Fill a block by making each run in a fork of the started application, for up to `seconds`."""
        began = time.monotonic()
        try:
            for number in range(block.first, block.last):
                is_late = number > block.first and time.monotonic() - began > seconds
                if is_late or len(block.found) >= self._keep or block.error is not None:
                    break
                program_of(
                    self._subject, self._plan, number
                )  # here, so that its probes outlive the fork
                single = forks.run_concurrently(partial(self._run, forks, number))
                self._merge(forks, single, block)
        except DemiError as error:
            block.error = error
        block.seconds = time.monotonic() - began

    def _run(self, forks: ForkedBackend, number: int) -> Block:
        """In a fork, make run `number` from the started application and return it as a block of one."""
        single = Block(number, number + 1, number)
        fill_block(
            forks.template().started_subject(self._subject), self._plan, single, 1, None, 0.0
        )
        return single

    def _merge(self, forks: ForkedBackend, single: Block, block: Block) -> None:
        """Add the result of one forked run to a block, recording the traces of new findings."""
        for name in ("sizes", "ends", "activity", "others", "refused", "notices"):
            getattr(block, name).extend(getattr(single, name))
        block.done = single.done
        block.error = single.error
        for found in single.found:
            if not (self._plan.each and any(found.kind == known.kind for known in block.found)):
                block.found.append(self._with_trace(forks, found))
        for found, _ in single.advisories.values():
            if found.kind not in self._traces:
                self._traces[found.kind] = self._with_trace(forks, found)
            block.add_advisory(replace(self._traces[found.kind], number=found.number))

    def _with_trace(self, forks: ForkedBackend, found: FoundRun) -> FoundRun:
        """Make the run again and record it, since its seed alone does not reproduce it."""

        def record() -> Trace:
            """In a fork, repeat the run and return its trace."""
            template = forks.template()
            run = partial(
                one_run, template.started_subject(self._subject), self._plan, found.number
            )
            return template.record(self._subject, run, self._plan.strategy)

        trace = forks.run_concurrently(record)
        if trace.violation is None or trace.violation.fingerprint != found.violation.fingerprint:
            raise DivergenceError(
                f"the run does not repeat: it showed {found.violation.fingerprint} only once",
                where=f"run {found.number + 1}",
                remedy=usual_causes(self._subject.world),
            )
        return FoundRun(found.number, START_SEED, trace.violation, len(trace), trace)
