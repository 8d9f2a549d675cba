"""Make the runs of a recheck, here or in workers, unless an earlier check has saved their results."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from contextlib import ExitStack
from hashlib import blake2b
from itertools import count

from demi.core.events import Event
from demi.core.world import Step
from demi.engine.rechecking.recheck_progress import SavedProgress
from demi.fuzzer.clusters.recheck_runs import RecheckRun, RunResult, SearchRun, make_run
from demi.scheduler.execute import Subject
from demi.scheduler.workers import Killed, Workers

TICK_STEPS = 100
TICK_SECONDS = 0.2


def name_run(planned: RecheckRun) -> str:
    """Return a name that is the same in each check of a finding, whatever the order of its runs."""
    if isinstance(planned, SearchRun):
        facts: object = sorted(planned.config.items())
        name = f"seed {planned.seed}"
    else:
        source = planned.source
        facts = sorted(source.config.items()), source.seed, source.steps
        kind = "patient variation" if planned.is_patient else "variation"
        name = f"{kind} {planned.number}"
    return f"{name} {blake2b(repr(facts).encode(), digest_size=8).hexdigest()}"


class RecheckRunner:
    """Gives the same results for any number of workers. `tick` may raise an exception to end the check.

    Attributes:
        steps: Those of the runs that it has made itself.
        flawed: The names of the results that have neither passed nor failed.
    """

    def __init__(
        self,
        subject: Subject,
        saved: SavedProgress,
        workers: int,
        resources: ExitStack,
        tick: Callable[[], None],
    ) -> None:
        self._subject = subject
        self._saved = saved
        self._tick = tick
        self._results: dict[str, RunResult] = {}
        self._submitted: set[str] = set()
        self.steps = 0
        self.flawed: set[str] = set()
        self._pool: Workers[RecheckRun, RunResult] | None = None
        if workers > 1:
            self._pool = resources.enter_context(Workers(workers, self._begin_worker))

    def announce(self, planned_runs: Iterable[RecheckRun]) -> None:
        """Let the workers begin runs whose results will be asked for."""
        if self._pool is None:
            return
        for planned in planned_runs:
            name = name_run(planned)
            if name not in self._submitted and self._find(name) is None:
                self._submitted.add(name)
                self._pool.submit(planned)

    def run(self, planned: RecheckRun) -> RunResult:
        self.announce([planned])
        name = name_run(planned)
        while (result := self._find(name)) is None:
            self._tick()
            if self._pool is None:
                self._keep(planned, make_run(self._subject, planned, _Ticker(self._tick)))
            else:
                for task, answer in self._pool.answers(TICK_SECONDS):
                    self._keep(task, answer)
        if result.flaw:
            self.flawed.add(name)
        return result

    def _find(self, name: str) -> RunResult | None:
        return self._results.get(name) or self._saved.get(name, RunResult)

    def _keep(self, planned: RecheckRun, answer: RunResult | Killed) -> None:
        name = name_run(planned)
        if isinstance(answer, Killed):  # Ctrl-C may have done that, so it is not saved.
            self._results[name] = RunResult(flaw=f"its process ended with {answer.text}")
            return
        self._results[name] = answer
        self.steps += answer.steps
        self._saved.put(name, answer)

    def _begin_worker(self) -> Callable[[RecheckRun], RunResult]:
        subject = Subject(self._subject.target, self._subject.config)
        return lambda planned: make_run(subject, planned)


class _Ticker:
    """An observer that calls a function every so many steps."""

    def __init__(self, tick: Callable[[], None]) -> None:
        self._tick = tick
        self._steps = count(1)

    def began(self, boot: Step) -> None: ...

    def before(self, event: Event, enabled: Sequence[Event]) -> None:
        if next(self._steps) % TICK_STEPS == 0:
            self._tick()

    def after(self, step: Step) -> None: ...
