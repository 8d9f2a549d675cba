"""Check whether a recorded race is still there, by searching its pair of requests anew."""

from __future__ import annotations

from demi.fuzzer.driver import DefaultDriver, KeepGoing, RecheckResult, always
from demi.scheduler.execute import Subject
from demi.trace.model import Trace
from demi.webapp.scenes.messages import FIRST_REFUSAL_STATUS
from demi.webapp.scenes.replay import load_pair
from demi.webapp.scenes.search import PairSearch


class SceneDriver(DefaultDriver):
    """The driver for races found by `pytest --demi-races`, which rechecks them by searching again.

    A fix usually changes the statements, so the recorded schedule says little about the current code.
    """

    recheck_replaces_replay = True

    def recheck(
        self, subject: Subject, trace: Trace, attempts: int, keep_going: KeepGoing = always
    ) -> RecheckResult:
        """Try every single preemption of the recorded pair, and return the failure that still appears."""
        pair = load_pair(subject.config)
        for order in ((0, 1),) if pair.is_symmetric else ((0, 1), (1, 0)):
            status = pair.sequential(order).responses[order[0]].status
            if status >= FIRST_REFUSAL_STATUS:
                operation = pair.requests[order[0]].operation
                return RecheckResult(None, 0, f"{operation} is now answered {status} even alone")
        search = PairSearch(pair)
        recorded = trace.violation.fingerprint if trace.violation else ""
        tried = 0
        # With no conflict left to stop at, the schedule without a preemption is the only one.
        for schedule in search.single_preemptions() or [(0, ())]:
            search.run(schedule)
            tried += 1
            if recorded in search.found:
                return RecheckResult(search.found[recorded][0], tried)
        failing = (
            violation for violation, _ in search.found.values() if violation.severity.fails()
        )
        return RecheckResult(next(failing, None), tried)
