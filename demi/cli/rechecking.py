"""Make and report the new runs of `demi replay --lenient`, after the recorded events have passed."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, NamedTuple

import msgspec

from demi.console.messages import notice
from demi.console.recheck_progress import describe_state
from demi.console.writer import Line, Message
from demi.core.errors import DemiError, ExitCode
from demi.core.formatting import count, plural
from demi.core.invariant import Violation
from demi.engine.drivers import driver_for
from demi.engine.rechecking.judgement import OtherOrders, RecheckRuns
from demi.engine.rechecking.recheck_request import RecheckRequest, RecheckState
from demi.engine.rechecking.reproduction import REPORT, RecheckReport
from demi.engine.time_limit import seconds_left
from demi.engine.verdict import exit_code_of
from demi.fuzzer.driver import RECHECK_MAX_STEPS

if TYPE_CHECKING:
    from demi.console.progress import ProgressLine
    from demi.console.session import CommandSession
    from demi.engine.clusters.cluster_recheck import ClusterRecheck
    from demi.engine.loading.loader import LoadedTarget
    from demi.scheduler.execute import Subject
    from demi.trace.model import Trace

ESTIMATE_AFTER_RUNS = 4
"""After so many runs of a cluster, demi says how long the others will take."""


class Replayed(NamedTuple):
    """How a replay has ended. If a new run has shown the violation, `run` is that and `saved` its path."""

    code: ExitCode
    violation: Violation | None
    run: Trace | None = None
    saved: str = ""
    runs: RecheckRuns = RecheckRuns()
    cluster: ClusterRecheck | None = None


def report_to_parent(session: CommandSession, report: RecheckReport) -> None:
    """Send typed data to the `demi again` or the test that has started this process."""
    session.writer.emit(Message(REPORT, {REPORT: msgspec.to_builtins(report)}, ()))
    sys.stdout.flush()


class _Heartbeat:
    """Lets the process that has started this one tell a long check from one that hangs."""

    INTERVAL_SECONDS = 60.0

    def __init__(self, session: CommandSession) -> None:
        self._writer, self._due = session.writer, self.INTERVAL_SECONDS

    def send(self, runs: int, elapsed: float) -> None:
        if elapsed >= self._due:
            self._due = elapsed + self.INTERVAL_SECONDS
            self._writer.detail(notice("runs", f"{count(runs)} so far", runs=runs))


class _StateReporter:
    """Shows how far a cluster's check has got, and tells the process that has started this one."""

    def __init__(
        self,
        session: CommandSession,
        progress: ProgressLine,
        request: RecheckRequest,
        has_parent: bool,
    ) -> None:
        self._session = session
        self._has_parent = has_parent
        self._writer = session.writer
        self._progress = progress
        self._heartbeat = _Heartbeat(session)
        self._owes_estimate = not request.variations
        self._state = RecheckState()

    def report(self, so_far: ClusterRecheck) -> None:
        elapsed = self._progress.elapsed
        passed = so_far.passes + so_far.other_passes
        state = self._state._replace(
            passed=passed,
            planned=so_far.planned,
            early_answer=so_far.early_answer,
            discarded=so_far.discarded,
        )
        if state != self._state:
            state = state._replace(seconds_left=round(elapsed * so_far.work_left))
            self._state = state
            self._writer.detail(notice("state", describe_state(state), **state._asdict()))
            if self._has_parent:
                report_to_parent(self._session, RecheckReport(state=state))
        self._progress.update(f"replay  {describe_state(state)}")
        self._heartbeat.send(passed, elapsed)
        if self._owes_estimate and state.seconds_left and passed >= ESTIMATE_AFTER_RUNS:
            self._owes_estimate = False
            total = round(elapsed + state.seconds_left)
            text = f"the check needs {state.planned} runs, which take about {total} s"
            self._writer.emit(notice("estimate", text, runs=state.planned, seconds=total))


class Rechecker(NamedTuple):
    """A trace with the world that replays it, and the limits of its new runs."""

    session: CommandSession
    loaded: LoadedTarget
    subject: Subject
    trace: Trace
    request: RecheckRequest
    seconds: float
    has_parent: bool = False

    def try_other_orders(self, stop: int, orders: int, least: int) -> Replayed:
        """Run the inputs of the first `stop` steps in other orders, of which an answer needs `least`."""
        driver = driver_for(self.loaded.target)
        timed_out = False
        heartbeat = _Heartbeat(self.session)
        with self.session.progress() as progress:

            def keep_going(attempts: int) -> bool:
                """Update the progress line, and return whether time remains for another order."""
                nonlocal timed_out
                progress.update(
                    f"replay  {attempts} of {orders} other orders  {progress.elapsed:.0f} s"
                )
                heartbeat.send(attempts, progress.elapsed)
                is_owed = self.request.is_patient and attempts < least
                timed_out = (
                    attempts < orders and not is_owed and 0 < self.seconds <= progress.elapsed
                )
                return not timed_out

            trace = replace(self.trace, entries=self.trace.entries[:stop])
            result = driver.recheck(self.subject, trace, orders, keep_going, least)
        seen = result.violation
        tried = result.attempts
        others = f"{plural(tried, 'other order')} of its inputs"
        if driver.recheck_replaces_replay:
            others = f"{plural(tried, 'order')} of its requests"
        if seen is not None:
            text = (
                f"{seen.fingerprint} still occurs when the trace's inputs run in another order"
                f" (attempt {tried})"
            )
        elif result.rejected:
            text = f"{result.rejected}, so {others} can show nothing"
        else:
            text = f"no violation in {others}"
            text += (
                f"; the limit is {count(RECHECK_MAX_STEPS)} events" if result.hit_step_limit else ""
            )
            text += "; the time ran out" if timed_out else ""
        data = {"tried": tried, "found": seen is not None, "refused": result.rejected}
        data["hit_step_limit"] = result.hit_step_limit
        self.session.writer.emit(notice("orders", text, "head", timed_out=timed_out, **data))
        made = OtherOrders(seen, tried, result.rejected, timed_out, result.hit_step_limit)
        return self._keep(seen, result.run)._replace(runs=RecheckRuns(orders=made))

    def follow_older_rules(self, absent: Sequence[str]) -> Replayed | None:
        """Report and save the run of `find_in_older_trace`, or return None if there is none."""
        from demi.engine.searching.refinding import find_in_older_trace

        heartbeat = _Heartbeat(self.session)
        with self.session.progress() as progress:

            def keep_going(runs: int, planned: int) -> bool:
                progress.update(f"finding the failure again  {runs} of {planned} runs")
                heartbeat.send(runs, progress.elapsed)
                return not 0 < self.seconds <= progress.elapsed

            run = find_in_older_trace(self.subject, self.trace, absent, keep_going)
        if run is None:
            return None
        text = f"the failure again, in a new run of {plural(len(run), 'step')}; the original stays"
        self.session.writer.emit(notice("found", text, steps=len(run)))
        return self._keep(run.violation, run)._replace(runs=RecheckRuns(found_again=run.violation))

    def needs_variations(self) -> bool:
        """Return whether only variations of a cluster's faults can still test the program."""
        from demi.engine.clusters.fault_recheck import needs_variations

        return needs_variations(self.subject, self.trace)

    def vary_faults(self) -> Replayed:
        """Run variations of a cluster's steps."""
        from demi.engine.clusters.fault_recheck import recheck_faults

        writer = self.session.writer
        with self.session.progress() as progress:
            reporter = _StateReporter(self.session, progress, self.request, self.has_parent)

            def keep_going(so_far: ClusterRecheck) -> bool:
                reporter.report(so_far)
                return self.request.is_patient or seconds_left() > 0

            result = recheck_faults(self.subject, self.trace, self.request, keep_going)
        seen = result.violation
        data = {
            **{
                "lenient": True,
                "times": 1,
                "used": self.trace.externals,
                "absent": [],
                "alike": [],
            },
            **{"left": 0, "steps": result.steps, "fingerprint": seen and seen.fingerprint},
            "only_faults": True,
        }
        text = "its inputs and faults, with today's messages and roles"
        writer.emit(Message("replay", data, (Line("replayed", text),)))
        writer.emit(
            notice(
                "orders",
                result.describe(),
                "head",
                tried=result.runs,
                found=seen is not None,
                refused=result.obstacle,
                hit_step_limit=False,
                timed_out=result.has_timed_out,
                outcome=result.verdict,
                failure=result.name,
                complete=result.is_complete,
                suggests_fix=result.suggests_fix,
                early_answer=result.early_answer,
                counts=dict(result.conclude().counts),
                remarks=result.list_remarks(),
            )
        )
        for remark in result.list_remarks():
            writer.emit(notice("note", remark))
        if seen is None and result.obstacle:
            return Replayed(ExitCode.NOTHING, None, cluster=result)
        return self._keep(seen, result.run)._replace(cluster=result)

    def _keep(self, seen: Violation | None, run: Trace | None) -> Replayed:
        """Save a new run that has failed, if that is wanted."""
        from demi.engine.searching.findings import save_violation

        code = exit_code_of(seen is not None)
        if run is None or run.violation is None or not self.request.saves:
            return Replayed(code, seen)
        try:
            path = str(save_violation(self.session.settings(self.loaded.spec, {}), run))
        except DemiError as error:
            self.session.writer.emit(
                notice("note", f"the failing run is not saved: {error}", "warn")
            )
            return Replayed(code, seen, run)
        self.session.writer.emit(notice("saved", path, saved=path))
        return Replayed(code, seen, run, path)
