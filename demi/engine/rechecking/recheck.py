"""Check whether a stored finding still occurs with today's code.

Each check is `demi replay --lenient` in a process of its own, so a target that crashes its process
or needs another hash seed costs no other result. The minimized trace is replayed first, and other
orders of its inputs are then tried within a time budget.

A replay without a violation counts only if the whole trace can still happen. If any of its events is absent,
or if it holds threads at lines that an edit may have renamed, only the new search counts, and that must be
several times as long as the one that found the violation. If an input is rejected, the result is unclear.
`cluster_recheck.py` has the rule for clusters.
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
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, NamedTuple

from demi.confinement.scratch import ScratchFolder
from demi.core.errors import ExitCode, TraceError
from demi.core.formatting import plural
from demi.core.identity import TESTS_PREFIX, Identity, identify
from demi.core.invariant import Severity, same_bug
from demi.core.target import RUNS
from demi.engine.loading.references import TRACE_LOST, finding_target_options
from demi.engine.rechecking.recheck_request import (
    CALIBRATION_FAILURES,
    UNKNOWN_DISCOVERY_RUNS,
    RecheckRequest,
    RecheckState,
)
from demi.faults.clusters.points import find_point
from demi.store.findings import GONE, PROBABLY_GONE, STILL, UNCLEAR, Finding
from demi.store.originals import folder_of, list_originals
from demi.trace.clusters.explored import explored_order_of
from demi.trace.clusters.failure_name import handlers_of, name_failure
from demi.trace.codec import load
from demi.trace.model import VARIATIONS, Trace, stored_in_footer

ENDS_PROCESS = "crash/ProcessDied"
"""The fingerprint of a run that ends the process in which it runs."""

INVARIANT = "Serial"
"""The invariant of races, whose drivers tell the recorded anomaly from others of the same requests."""

INEXACT_REPLAYS = 5
"""Replays of a target that is not deterministic: enough for a majority."""


class _Default(float):
    """A time limit that nobody has chosen."""

    __slots__ = ()


MAX_ORDERS = 200
DEFAULT_SECONDS = _Default(30.0)
"""Other orders are tried until either limit is reached, and beyond this one while the answer needs them."""

DISCOVERY_FACTOR = 3
"""A new search must be so many times as long as the discovery. It is a guess: the search of a test repeats
the seed of the discovery, and that of a target has only the inputs that matter, so both need less."""

HANG_SECONDS = 600.0
"""A check that is silent for this much longer than its budget is given up."""

MORE_TIME = "raise --max-time"
NEW_SEARCH = "search again with demi fuzz"
"""The remedies for a check that has left its answer unclear."""

PROGRESS_FILE = "recheck.msgpack"
_TICK_SECONDS = 0.25
_STOP_SECONDS = 10.0


@dataclass(frozen=True, slots=True)
class Reproduction:
    """The result of checking one finding: whether it is still there, and why demi thinks so."""

    verdict: str
    """`GONE`, `STILL` or `UNCLEAR`, as the store records them."""
    reason: str
    remedy: str = ""
    """What to do about an error that left the result unclear."""
    recorded: str = ""
    """The settings of the trace that differ from today's defaults."""
    today: tuple[str, ...] = ()
    """The options that select today's defaults instead."""
    severity: Severity = Severity.FAILURE
    """The severity of the violation that still occurs."""
    other: str = ""
    """The name of another failure that appeared in a check that was otherwise complete."""
    saved: str = ""
    """The path of a new run that fails."""
    counts: Mapping[str, int] = field(default_factory=dict, hash=False)
    """For a cluster, how many runs of each kind have passed, and how many failed before the change."""
    remarks: tuple[str, ...] = ()
    is_sample: bool = False
    """The fixed number of variations that was asked for has passed, which is too few for `GONE`."""
    suggests_fix: bool = False
    """The check is unfinished, but runs that failed before have passed."""
    early_answer: str = ""
    """What the first runs of an unfinished check have shown."""

    @property
    def can_continue(self) -> bool:
        """Whether the time has ended the check of a cluster, whose runs the next one need not repeat."""
        return bool(self.counts) and self.remedy == MORE_TIME

    @property
    def stored_verdict(self) -> str:
        """The verdict for `store_recheck_result`."""
        return PROBABLY_GONE if self.suggests_fix else self.verdict

    @property
    def passes(self) -> bool:
        """Whether a regression test should pass."""
        return self.is_gone or self.is_sample

    @property
    def is_gone(self) -> bool:
        """Whether the check was conclusive, and did not show the violation."""
        return self.verdict == GONE

    def identity_of(self, finding: Finding) -> Identity:
        """Return the identity of a stored finding, with the severity that it has now."""
        return self.identify_trace(finding.trace, finding.fingerprint)

    def identify_trace(self, trace: Path, fingerprint: str) -> Identity:
        """Do the same for a trace file. `fingerprint` stands in if that cannot be read."""
        identity = Identity(fingerprint, self.severity)
        with suppress(TraceError):
            violation = load(trace).violation
            identity = identify(violation) if violation else identity
        return identity._replace(severity=self.severity) if self.verdict == STILL else identity


class _Demand(NamedTuple):
    """How long a new search must be before it may call a finding gone without the help of a replay.

    Attributes:
        runs: That length.
        orders: The runs that it gets if the time allows.
        has_holds: Whether a replay never helps, because the trace names lines of the source.
        run: What to call the trace.
    """

    runs: int = DISCOVERY_FACTOR * UNKNOWN_DISCOVERY_RUNS
    orders: int = MAX_ORDERS
    has_holds: bool = False
    run: str = "minimized run"

    @classmethod
    def of(cls, path: Path, discovery: int) -> _Demand:
        """Return the demand for a trace file. `discovery` is 0 if only the trace may know that."""
        try:
            header = load(path).header
        except TraceError:  # The replay will say what is wrong with it.
            return cls()
        has_holds = header.target.startswith(TESTS_PREFIX)
        discovery = header.discovery[1] if header.discovery else discovery
        runs = min(DISCOVERY_FACTOR * (discovery or UNKNOWN_DISCOVERY_RUNS), 1_000_000)
        # A test that an earlier release has searched had up to the default number of runs.
        usual = RUNS if has_holds and not discovery else MAX_ORDERS
        run = "minimized run" if header.parent else "recorded run"
        return cls(runs, max(runs, usual), has_holds, run)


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
    request = request or RecheckRequest()
    demand = _Demand.of(trace, request.discovery)
    request = replace(request, least_runs=demand.runs, is_patient=seconds is DEFAULT_SECONDS)
    # -P keeps `folder` off the module path, where an old checkout could hide demi itself.
    command = [sys.executable, "-P", "-m", "demi", "--json", "replay", str(trace), "--lenient"]
    command += [f"--inexact-times={INEXACT_REPLAYS}", f"--orders={demand.orders}"]
    command += [f"--max-time={seconds:f}", f"--recheck={request.encode()}", *options]
    messages: dict[str, dict[str, Any]] = {}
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
            messages[message.get("about", message["type"])] = message
            if message.get("about") == "state":
                on_state(RecheckState(*(message[name] for name in RecheckState._fields)))
            elif message["type"] == "replay" and not (
                message.get("fingerprint") or message.get("only_faults")
            ):
                on_replay(_interpret_passing_replay(message, None, demand))
        code = process.wait(_STOP_SECONDS)
    except TimeoutError, subprocess.TimeoutExpired:
        return Reproduction(
            UNCLEAR, f"the check made no progress for {seconds + HANG_SECONDS:.0f} s"
        )
    finally:
        _stop(process)
    result = interpret_replay(messages, fingerprint, code, demand)
    if "diverged" in messages:  # A lenient replay says so only of a trace with older rules.
        result = replace(result, remarks=(messages["diverged"]["cause"], *result.remarks))
    if "saved" in messages:
        result = replace(result, saved=os.path.relpath(folder / messages["saved"]["saved"]))
    settings = messages.get("settings")
    if settings is None or result.verdict != STILL:
        return result
    return replace(result, recorded=settings["recorded"], today=tuple(settings["today"]))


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


def interpret_replay(
    messages: Mapping[str, Mapping[str, Any]],
    fingerprint: str,
    code: int,
    demand: _Demand | None = None,
) -> Reproduction:
    """Interpret the JSON messages of `demi replay`, by their type or topic, and its exit code."""
    demand = demand or _Demand()
    if "summary" not in messages and fingerprint == ENDS_PROCESS:
        return Reproduction(STILL, "replaying it still crashes the process")
    if "summary" in messages and "outcome" in messages.get("orders", ()):
        return _interpret_cluster(messages["orders"], messages["summary"])
    is_possible = code == ExitCode.NOTHING and messages.get("summary", {}).get("fingerprint")
    if "summary" not in messages or not (is_possible or code in (ExitCode.OK, ExitCode.VIOLATION)):
        error = messages.get("error", {"what": f"the process exited with {code}", "remedy": ""})
        return Reproduction(UNCLEAR, str(error["what"]), str(error["remedy"]))
    replay = messages.get("replay")
    orders = messages.get("orders")
    seen = messages["summary"].get("fingerprint")
    if seen and same_bug(fingerprint, seen):
        severity = Severity(messages["summary"].get("severity") or Severity.FAILURE)
        return Reproduction(STILL, _describe_failure(messages, demand.run), severity=severity)
    if orders and orders["refused"]:
        return Reproduction(UNCLEAR, str(orders["refused"]))
    if seen:
        is_race = orders and all(name.startswith(f"{INVARIANT}/") for name in (fingerprint, seen))
        has_passed = orders and replay and not replay.get("fingerprint")
        run = "another order of its inputs" if has_passed else "its run now"
        return Reproduction(UNCLEAR, f"{run} shows {seen}", other=seen if is_race else "")
    if replay is None:
        tried = orders["tried"] if orders else 0
        where = f"any of {tried} orders" if tried > 1 else "the orders that were tried"
        return Reproduction(GONE, f"the finding's requests do not fail in {where}")
    return _interpret_passing_replay(replay, orders, demand)


def _interpret_cluster(orders: Mapping[str, Any], summary: Mapping[str, Any]) -> Reproduction:
    """Return the verdict that `cluster_recheck.py` has reached."""
    verdict = orders["outcome"]
    seen = orders.get("failure") or summary.get("fingerprint") or ""
    result = Reproduction(
        verdict, orders["text"], counts=orders["counts"], remarks=tuple(orders["remarks"])
    )
    if verdict == STILL:
        return replace(result, severity=Severity(summary["severity"]))
    if orders["complete"]:
        return replace(result, other=seen, is_sample=verdict == UNCLEAR and not seen)
    if orders["timed_out"]:
        return replace(
            result,
            remedy=MORE_TIME,
            suggests_fix=orders["suggests_fix"],
            early_answer=orders["early_answer"],
        )
    return replace(result, remedy=NEW_SEARCH)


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


def _describe_failure(messages: Mapping[str, Mapping[str, Any]], run: str) -> str:
    """Describe in a phrase how a finding still fails, given the JSON messages of its replay."""
    if "replay" not in messages:  # the driver has sent its requests anew
        return "its requests fail"
    if "found" in messages:
        return "a new run with its inputs fails"
    if "orders" in messages and not messages["replay"].get("fingerprint"):
        return "the violation still occurs when its inputs run in another order"
    rate = messages.get("rate")
    if rate is not None and rate["hits"] < rate["tries"]:
        return f"its {run} fails in {rate['hits']} of {rate['tries']} replays"
    return f"its {run} fails"


def _interpret_passing_replay(
    replay: Mapping[str, Any], orders: Mapping[str, Any] | None, demand: _Demand
) -> Reproduction:
    """Classify a lenient replay that showed no violation, and the search after it if there was one."""
    absent = replay["absent"]
    total = replay["used"] + len(absent)
    if inputs := [name for name in absent if name.startswith("ext:")]:
        return Reproduction(UNCLEAR, f"the input {inputs[0]} is not possible here")
    is_stale = bool(absent)
    reason = f"its {demand.run} does not fail"
    if is_stale:
        reason = f"only {replay['used']} of its {total} recorded events can still happen"
    if orders and (is_stale or demand.has_holds):
        tried = orders["tried"]
        if tried < demand.runs and (orders.get("timed_out") or orders.get("hit_step_limit")):
            needed = f"{demand.runs} are needed"
            remedy = MORE_TIME if orders.get("timed_out") else NEW_SEARCH
            text = f"{reason}, and a new search made only {plural(tried, 'run')}, but {needed}; {remedy}"
            return Reproduction(UNCLEAR, text, remedy)
    if is_stale and not orders:
        return Reproduction(UNCLEAR, reason)
    if is_stale and orders:
        return Reproduction(
            GONE, f"{reason}, and its inputs do not fail in {plural(orders['tried'], 'new run')}"
        )
    if orders:
        reason += f", nor {'does' if orders['tried'] == 1 else 'do'}"
        reason += f" {plural(orders['tried'], 'other order')} of its inputs"
        reason += " (all that the time allowed; see --max-time)" if orders.get("timed_out") else ""
    return Reproduction(GONE, reason)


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
    calibration = stored_in_footer(trace.footer, VARIATIONS, dict[str, Any]) or {}
    return len(calibration.get("failed", ())) < CALIBRATION_FAILURES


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
