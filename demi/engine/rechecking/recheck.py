"""Check whether a stored finding still occurs with today's code.

Each check is `demi replay --lenient` in a process of its own, so a target that crashes its process
or needs another hash seed costs no other result. The minimized trace is replayed first, and other
orders of its inputs are then tried within a time budget.
`judgement.py` has the rule for the verdict.
"""

from __future__ import annotations

import json
import os
import select
import signal
import subprocess
import sys
import time
import warnings
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

from demi.confinement.scratch import ScratchFolder
from demi.core.conversion import convert
from demi.core.errors import TraceError
from demi.engine.loading.references import TRACE_LOST, finding_target_options
from demi.engine.rechecking.recheck_request import (
    RecheckRequest,
    RecheckState,
)
from demi.engine.rechecking.reproduction import NEW_SEARCH, REPORT, RecheckReport, Reproduction
from demi.faults.clusters.points import find_point
from demi.history.clusters.calibration import read_calibration
from demi.store.findings import GONE, STILL, UNCLEAR, Finding
from demi.store.originals import folder_of, list_originals
from demi.trace.clusters.explored import explored_order_of
from demi.trace.clusters.failure_name import handlers_of, name_failure
from demi.trace.codec import load
from demi.trace.model import Trace

ENDS_PROCESS = "crash/ProcessDied"
"""The fingerprint of a run that ends the process in which it runs."""


class _Default(float):
    """A time limit that nobody has chosen."""

    __slots__ = ()


DEFAULT_SECONDS = _Default(30.0)
"""Other orders are tried for so long, and beyond that while the answer needs them."""

HANG_SECONDS = 600.0
"""A check that is silent for this much longer than its budget is given up."""

PROGRESS_FILE = "recheck.msgpack"
_TICK_SECONDS = 0.25
_STOP_SECONDS = 10.0


def recheck_finding(
    trace: Path,
    fingerprint: str,
    options: Sequence[str],
    folder: Path,
    environment: Mapping[str, str],
    *,
    seconds: float = DEFAULT_SECONDS,
    request: RecheckRequest | None = None,
    on_state: Callable[[RecheckState], None] = lambda state: None,
    on_replay: Callable[[Reproduction], None] = lambda result: None,
    on_tick: Callable[[], None] = lambda: None,
) -> Reproduction:
    """Check whether a trace still fails with the code that a new process imports.

    Args:
        trace: The minimized trace.
        fingerprint: Its violation.
        options: Further options for `demi replay`, such as `--target`.
        folder: The working directory of the process.
        environment: Its environment.
        seconds: The time for other orders, or 0 for no limit.
        request: What else to check, and how.
        on_state: Called whenever another run of a cluster has passed.
        on_replay: Called as soon as the first replay has passed, before other orders are tried.
        on_tick: Called several times a second, to show progress.
    """
    request = replace(request or RecheckRequest(), is_patient=seconds is DEFAULT_SECONDS)
    # -P keeps `folder` off the module path, where an old checkout could hide demi itself.
    command = [sys.executable, "-P", "-m", "demi", "--json", "replay", str(trace), "--lenient"]
    command += [f"--max-time={seconds:f}", f"--recheck={request.encode()}", *options]
    result: Reproduction | None = None
    error: Reproduction | None = None
    process = subprocess.Popen(
        command,
        cwd=folder,
        env=dict(environment),
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.DEVNULL,
    )
    try:
        for message in _read_messages(process, seconds + HANG_SECONDS, on_tick):
            if message["type"] == "error":
                error = Reproduction(UNCLEAR, str(message["what"]), str(message["remedy"]))
            elif message["type"] == REPORT:
                report = convert(message[REPORT], RecheckReport)
                result = report.verdict or result
                if report.state is not None:
                    on_state(report.state)
                if report.first_replay is not None:
                    on_replay(report.first_replay)
        code = process.wait(_STOP_SECONDS)
    except TimeoutError, subprocess.TimeoutExpired:
        return Reproduction(
            UNCLEAR, f"the check made no progress for {seconds + HANG_SECONDS:.0f} s"
        )
    finally:
        _stop(process)
    if result is not None:
        return replace(result, saved=result.saved and os.path.relpath(folder / result.saved))
    if fingerprint == ENDS_PROCESS:
        return Reproduction(STILL, "replaying it still crashes the process")
    return error or Reproduction(UNCLEAR, f"the process exited with {code}")


def _read_messages(
    process: subprocess.Popen[bytes], timeout: float, on_tick: Callable[[], None]
) -> Iterator[dict[str, Any]]:
    """Yield the JSON lines of a process as they arrive. Raise TimeoutError if none comes in `timeout`."""
    assert process.stdout is not None
    end = time.monotonic() + timeout
    pending = b""
    while time.monotonic() < end:
        on_tick()
        if not select.select([process.stdout], [], [], _TICK_SECONDS)[0]:
            if process.poll() is None:
                continue
            if not select.select([process.stdout], [], [], 0)[0]:
                return  # it has crashed, and one of its children still holds the pipe open
        chunk = os.read(process.stdout.fileno(), 1 << 16)
        if not chunk:
            return
        end = time.monotonic() + timeout
        *lines, pending = (pending + chunk).split(b"\n")
        for line in lines:
            with suppress(ValueError):  # the target's compiled code may print, too
                message = json.loads(line)
                if isinstance(message, dict) and "type" in message:
                    yield message
    raise TimeoutError


def _stop(process: subprocess.Popen[bytes]) -> None:
    """End a process that is still running, and give it time to stop its own servers."""
    with process:
        if process.poll() is None:
            process.send_signal(signal.SIGTERM)
            try:
                process.wait(_STOP_SECONDS)
            except subprocess.TimeoutExpired:
                process.kill()


def list_names(finding: Finding) -> set[str]:
    """Return the names by which a check may call a stored finding. Most are only in its trace."""
    with suppress(TraceError):
        trace = load(finding.trace)
        if (violation := trace.violation) is not None:
            name = name_failure(violation, handlers_of(trace))
            return {finding.fingerprint, violation.group, name}
    return {finding.fingerprint}


def without_known_others(result: Reproduction, stored: Sequence[Finding]) -> Reproduction:
    """Return a finding as gone if all that its check still shows is another one of the `stored` findings."""
    for finding in stored if result.other else ():
        if result.other in list_names(finding):
            reason = (
                f"its {'runs' if result.counts else 'requests'} now show only finding {finding.id}"
            )
            return Reproduction(GONE, reason, counts=result.counts)
    return result


def recheck_stored(
    finding: Finding,
    root: Path,
    *,
    seconds: float = DEFAULT_SECONDS,
    discovery: int = 0,
    workers: int = 1,
    known: tuple[str, ...] = (),
    **callbacks: Any,
) -> Reproduction:
    """Check a finding of the project in `root` with its originals; see `recheck_finding`."""
    if not finding.trace.is_file():
        return Reproduction(UNCLEAR, TRACE_LOST)
    originals = tuple(str(path.resolve()) for path in list_originals(finding))
    request = RecheckRequest(
        discovery, workers=workers, originals=originals, saves=True, known=known
    )
    folder = folder_of(finding.trace.resolve().parent, finding.id)
    request = replace(request, progress=str(folder / PROGRESS_FILE))
    result = recheck_finding(
        finding.trace.resolve(),
        finding.fingerprint,
        finding_target_options(finding, root, root),
        root,
        os.environ,
        seconds=seconds,
        request=request,
        **callbacks,
    )
    if result.is_gone and not originals and load(finding.trace).has_replaced_faults:
        reason = f"{result.reason}, but its faults were replaced, and the original run is lost"
        return Reproduction(UNCLEAR, reason, NEW_SEARCH)
    return result


def has_weak_variations(trace: Trace) -> bool:
    """Return whether too few variations of a cluster's faults have failed while the bug was there."""
    # The trials around a point and the orders of a scenario are the whole check, and are never calibrated.
    if find_point(trace.entries) or explored_order_of(trace):
        return False
    return not read_calibration(trace).can_fail


def recheck(
    run: str | Path | Sequence[str],
    target: str = "",
    *,
    folder: str | Path = ".",
    max_time: float = DEFAULT_SECONDS,
    variations: int = 0,
) -> Reproduction:
    """Check whether the violation of a trace still occurs with today's code, as `demi again` does.

    Args:
        run: The path of a trace file, or its lines.
        target: The name of its target, as for `--target`, unless the trace identifies that.
        folder: The project's folder, in which the check runs as a process of its own.
        max_time: The seconds for a new search after the replay has passed, or 0 for no limit. Unless it
            is given, the search takes the time that its answer needs.
        variations: For a regression test of a cluster, make only so many variations of its faults, and ask
            for `passes`. A warning says if they did not fail even before the fix.

    Raises:
        TraceError: `run` is not a trace that ends in a violation.
    """
    with ScratchFolder("demi-recheck-") as scratch:
        if isinstance(run, str | Path):
            path = Path(run).resolve()
        else:
            path = scratch / "trace.jsonl"
            path.write_text("".join(f"{line}\n" for line in run), "utf-8")
        trace = load(path)
        if (violation := trace.violation) is None:
            raise TraceError("the trace has no violation to check", where=str(path))
        options = ["--target", target] if target else []
        # Options of the pytest that runs this check must not reach the one that the trace names.
        environment = {
            key: value for key, value in os.environ.items() if not key.startswith("PYTEST_XDIST")
        }
        request = RecheckRequest(variations=variations)
        result = recheck_finding(
            path,
            violation.fingerprint,
            options,
            Path(folder),
            environment,
            seconds=max_time,
            request=request,
        )
    if result.is_sample and has_weak_variations(trace):
        text = f"this test proves little: {result.reason}; demi again also makes a new search"
        warnings.warn(text, stacklevel=2)
    return result
