"""Check one captured request under lost responses, crashes and early or repeated background jobs."""

from __future__ import annotations

from demi.core.invariant import Severity
from demi.databases.model import SceneError
from demi.racing.faults import Fault, FaultKind
from demi.trace.model import Trace
from demi.webapp.scenes.fault_runs import FaultRuns, FaultTrial
from demi.webapp.scenes.fault_world import record_fault
from demi.webapp.scenes.increments import IncrementTrial
from demi.webapp.scenes.jobs import EarlyJobTrial, SecondDeliveryTrial
from demi.webapp.scenes.messages import CLIENTS, FAULTS, OPTIONAL_CHECKS, TASKS
from demi.webapp.scenes.pair import Pair
from demi.webapp.scenes.retries import RetryTrial
from demi.webapp.scenes.scene_work import SceneWork


class FaultChecks:
    """Injects faults into the requests of all scenes, and reports each kind of damage once."""

    def __init__(self) -> None:
        self._damages: set[tuple[str, str, Severity]] = set()

    def inject(self, work: SceneWork, own: Pair, reached: set[str]) -> None:
        """Check request A of a pair. `reached` are the tables that its repetition has written too."""
        if any(map(work.checks, OPTIONAL_CHECKS)) and work.is_out_of_time():
            return
        runs = FaultRuns(own)
        request = own.requests[0]
        trials: list[FaultTrial] = []
        with work.skipping("it got no faults"):
            if work.checks(CLIENTS) and request.is_http:
                trials.append(IncrementTrial(runs, reached))
            holds_jobs = work.checks(TASKS) or work.checks(FAULTS)
            if holds_jobs and own.sequential((0, 1)).responses[0].effect_count:
                response = runs.sequential((0,)).responses[0]
                if response.status != work.scene.observed.status:
                    raise SceneError(
                        f"its status is {response.status} unless its jobs run inside it"
                    )
            if work.checks(TASKS):
                trials += [EarlyJobTrial(runs), SecondDeliveryTrial(runs)]
            if work.checks(FAULTS):
                trials.append(retries := RetryTrial(runs))
                if not retries.is_complete:
                    work.skip("only the likeliest of its points of failure were tried")
            for trial in trials:
                for fault in trial.plan():
                    if work.is_out_of_time():
                        return
                    with work.skipping(f"one fault ({fault.kind}) was not checked"):
                        self._try_fault(work, runs, trial, fault)

    def _try_fault(self, work: SceneWork, runs: FaultRuns, trial: FaultTrial, fault: Fault) -> None:
        """Inject a fault. If it shows something new, record it on new workers and report it."""
        detail = trial.check(fault, trial.run(fault))
        pair = runs.pair
        work.report.faults += 1
        work.report.faulted.add(pair.requests[0].operation)
        if detail is None:
            return
        # Crashes at several points of one request that leave the same table wrong are one defect.
        damage = pair.requests[0].operation, detail.key.partition(" in ")[0], detail.severity
        if damage in self._damages:
            return
        self._damages.update([damage] if fault.kind is FaultKind.CRASH else ())

        def record() -> Trace | None:
            is_proved = detail.severity in (Severity.FAILURE, Severity.POSSIBLE)
            with work.scene.workers.reusing(False):
                trace = record_fault(FaultRuns(work.renew(pair)) if is_proved else runs, fault)
            seen = trace.violation
            if seen and (seen.detail.key, seen.severity) == (detail.key, detail.severity):
                return trace
            return None

        work.keep(detail, pair, record, pair.outcomes.commands()[:1])
