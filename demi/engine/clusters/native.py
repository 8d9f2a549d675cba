"""The operation behind `demi export --to native`."""

from __future__ import annotations

import shutil
import tempfile
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple, cast

from demi.authoring.agreement import Agreement
from demi.authoring.workloads.invariants import Consistency
from demi.core.clusters.checks import limit_of
from demi.core.clusters.going_past import list_passed
from demi.core.clusters.guarantees import REPLICAS_AGREE
from demi.core.errors import DivergenceError, UsageError
from demi.core.invariant import CRASH, FAILOVER
from demi.core.target import ASSUMES_FAILOVER
from demi.core.world import now_of
from demi.export.native.attempt import CALM_SECONDS
from demi.export.native.events import OF_CLIENTS, WAITS
from demi.export.native.faults import (
    TimedFault,
    describe_point,
    find_claim,
    list_missed_moments,
    require_native_faults,
    timetable,
)
from demi.export.native.folder import Contents, write_nodes, write_plan
from demi.export.native.likeness import describe_crash
from demi.faults.clusters.point_remarks import ENDLESS_LOOP, NEVER_READY
from demi.fuzzer.clusters.failing_run import read_forms
from demi.history.clusters.operations_result import operations_result_of
from demi.history.clusters.reader import with_times
from demi.history.clusters.steps import StepList
from demi.history.workloads.checker import Checker
from demi.interpose.processes.programs.program import STARTED
from demi.interpose.processes.world import ProcessWorld
from demi.scheduler.execute import Subject
from demi.scheduler.replay import replay
from demi.trace.masking import mask_trace
from demi.trace.model import Trace

_RECOVERIES = "nothing_lost", "available", REPLICAS_AGREE


class NativeExport(NamedTuple):
    faults: list[TimedFault]
    missed_moments: list[str]
    """A sentence for each trigger that an attempt cannot follow."""
    contents: Contents


def export_native(
    subject: Subject, trace: Trace, folder: Path, on_step: Callable[[int], object] = int
) -> NativeExport:
    """Write a new folder that repeats a finding on the real kernel.

    The trace is replayed once, for the time of each step. Raises UsageError if it cannot be exported.
    """
    if folder.exists() and not (folder.is_dir() and not any(folder.iterdir())):
        raise UsageError(
            "this exists already", where=str(folder), remedy="name a new folder with -o"
        )
    check = _require_workload(subject, trace)
    world = cast(ProcessWorld, subject.world)  # Every workload runs as processes.
    require_native_faults(trace)
    times: list[float] = []
    for name, server in world.servers.items():
        is_ordered = {*server.depends_on.values()} - {STARTED}
        if server.image or is_ordered:
            what = (
                f"runs from the image {server.image}" if server.image else "needs Compose's order"
            )
            raise UsageError(
                f"{name} {what}, but a native export only starts installed programs",
                remedy="make the faults that `demi view` shows with `docker compose`",
            )

    def note_time(step: int) -> None:
        times.append(now_of(world))
        on_step(step)

    if (divergence := replay(subject, trace, after=note_time).divergence) is not None:
        remedy = "export it with the code and the servers that have recorded it"
        raise DivergenceError(f"the trace does not replay: {divergence.title}", remedy=remedy)
    folders = _require_own_disks(world)
    ledger = check.make_ledger()
    violation = mask_trace(trace).violation
    assert isinstance(ledger, Checker) and violation is not None
    timed = with_times(mask_trace(trace), times)
    steps = _choose_form(subject, timed)
    missed = list_missed_moments(timed, steps)
    finding = {
        "invariant": violation.invariant,
        "key": violation.detail.kind,
        "crash": describe_crash(violation.detail.text) if violation.invariant == CRASH else None,
        "text": violation.detail.text,
        "seconds": round(max(times, default=0.0), 3),
        "recovery": limit_of(subject.invariants, *_RECOVERIES),
        "assumes_failover": bool(subject.config.get(ASSUMES_FAILOVER)),
        "goes_past": list_passed(subject.config),
        "folders": folders,
        "claim": find_claim(mask_trace(trace)),
        "point": describe_point(trace),
        "agreements": list_agreements(subject),
        "missed_moments": missed,
    }
    faults = timetable(timed, steps)
    try:
        folder.parent.mkdir(parents=True, exist_ok=True)
        # The folder appears whole or not at all.
        with tempfile.TemporaryDirectory(prefix=".demi-", dir=folder.parent) as scratch:
            draft = Path(scratch, "native")
            draft.mkdir()
            nodes = write_nodes(draft, world.servers, world.beside, world.addresses(0))
            contents = write_plan(draft, nodes, faults, ledger.promises, finding)
            draft.rename(folder)
    except (OSError, shutil.Error) as error:
        remedy = "name another folder with -o"
        raise UsageError(f"cannot write it: {error}", where=str(folder), remedy=remedy) from None
    injected = [one for one in faults if one.do not in (*WAITS, *OF_CLIENTS)]
    return NativeExport(injected, missed, contents)


def list_agreements(subject: Subject) -> dict[str, str]:
    return {one.name: one.pattern for one in subject.invariants if isinstance(one, Agreement)}


def _require_own_disks(world: ProcessWorld) -> list[str]:
    """Return the folders of which each node needs its own. Raises UsageError if that is not enough."""
    folders = world.list_private_folders()
    shared = [
        path for server in world.servers.values() for path in server.shared_folders if path != "/"
    ]
    if shared:
        what = f"the servers share the folder {shared[0]}"
    elif world.has_action_changed_disk():
        what = "an action changes the files of its server"
    else:
        return folders
    raise UsageError(
        f"{what}, but in a native export no node sees the disk of another",
        remedy="share the output of demi report",
    )


def _require_workload(subject: Subject, trace: Trace) -> Consistency:
    """Return the checker of a ready-made workload. Raises UsageError unless the finding is one of that."""
    checks = (one for one in subject.invariants if isinstance(one, Consistency))
    check = next((one for one in checks if isinstance(one.make_ledger(), Checker)), None)
    if check is None:
        remedy = "for any other target, share the output of demi report"
        raise UsageError("only findings of demi.replicated can run natively", remedy=remedy)
    if trace.violation is None:
        raise UsageError("this trace has no violation", remedy="export that of a finding")
    if trace.violation.detail.error == ENDLESS_LOOP:
        remedy = "share the output of demi report, which has the loop's stack"
        raise UsageError("only the simulation recognizes an endless loop", remedy=remedy)
    known = check.name, CRASH, FAILOVER, *_RECOVERIES, *list_agreements(subject)
    is_known = trace.violation.invariant in known
    if not (is_known or trace.violation.detail.key == NEVER_READY):
        raise UsageError(
            f"the invariant {trace.violation.invariant} needs demi, so it cannot be checked natively",
            remedy="export a finding of the workload's own checks",
        )
    return check


def _choose_form(subject: Subject, trace: Trace) -> StepList:
    """Return the form of a trace's list that is the likeliest to fail on a real machine."""
    forms = read_forms(subject, trace, subject.config, CALM_SECONDS)
    result = operations_result_of(trace)
    # Only a load makes the operations of a burst meet.
    needs_load = result is not None and result.is_from_burst
    form = forms.find(has_steady_clients=True) if needs_load else forms.counting[0]
    # The failure needs its late messages in either form, and the export has to say that it lacks them.
    return replace(form.steps, late=forms.runs[0].steps.late)
