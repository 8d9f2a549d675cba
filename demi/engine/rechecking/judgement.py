"""Give the verdict on a finding, from the replay of its trace and the new runs after that.

A replay without a violation counts only if the whole trace can still happen. If any of its events is absent,
or if it holds threads at lines that an edit may have renamed, only the new search counts, and that must be
several times as long as the one that found the violation. If an input is rejected, the result is unclear.
`cluster_recheck.py` has the rule for clusters.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from demi.core.formatting import plural
from demi.core.identity import TESTS_PREFIX
from demi.core.invariant import Violation
from demi.core.same_failure import is_same_violation
from demi.core.target import RUNS
from demi.engine.rechecking.recheck_request import UNKNOWN_DISCOVERY_RUNS
from demi.engine.rechecking.reproduction import MORE_TIME, NEW_SEARCH, Reproduction
from demi.store.findings import GONE, STILL, UNCLEAR
from demi.trace.model import Trace

INVARIANT = "Serial"
"""The invariant of races, whose drivers tell the recorded anomaly from others of the same requests."""

INEXACT_REPLAYS = 5
"""Replays of a target that is not deterministic: enough for a majority."""

MAX_ORDERS = 200
"""So many other orders are tried if the time allows."""

DISCOVERY_FACTOR = 3
"""A new search must be so many times as long as the discovery. It is a guess: the search of a test repeats
the seed of the discovery, and that of a target has only the inputs that matter, so both need less."""


class Demand(NamedTuple):
    """How long a new search must be before it may call a finding gone without the help of a replay.

    Attributes:
        runs: That length.
        orders: The runs that it gets if the time allows.
        has_holds: Whether a replay never helps, because the trace names lines of the source.
        run: What to call the trace.
    """

    runs: int
    orders: int
    has_holds: bool
    run: str

    @classmethod
    def of(cls, trace: Trace, discovery: int) -> Demand:
        """`discovery` is 0 if only the trace may know how many runs have found it."""
        header = trace.header
        has_holds = header.target.startswith(TESTS_PREFIX)
        discovery = header.discovery[1] if header.discovery else discovery
        runs = min(DISCOVERY_FACTOR * (discovery or UNKNOWN_DISCOVERY_RUNS), 1_000_000)
        # A test that an earlier release has searched had up to the default number of runs.
        usual = RUNS if has_holds and not discovery else MAX_ORDERS
        run = "minimized run" if header.parent else "recorded run"
        return cls(runs, max(runs, usual), has_holds, run)


class LenientReplay(NamedTuple):
    """How the recorded events have fared. `hits` of the `tries` have shown the recorded violation."""

    violation: Violation | None
    used: int
    absent: Sequence[str]
    hits: int = 0
    tries: int = 1


class OtherOrders(NamedTuple):
    """The new runs with a trace's inputs. `refusal` says why they can show nothing, if so."""

    violation: Violation | None
    tried: int
    refusal: str = ""
    has_timed_out: bool = False
    has_hit_step_limit: bool = False


class RecheckRuns(NamedTuple):
    """What the check of a finding has run, unless that is a cluster's.

    Attributes:
        replay: None if the target's driver has sent the finding's requests anew instead.
        found_again: The violation of a new run, for a trace whose rules have changed.
    """

    replay: LenientReplay | None = None
    orders: OtherOrders | None = None
    found_again: Violation | None = None

    @property
    def violation(self) -> Violation | None:
        """That of the last runs."""
        last = self.orders or self.replay
        return self.found_again or (last.violation if last else None)


def judge_runs(recorded: Violation | None, runs: RecheckRuns, demand: Demand) -> Reproduction:
    replay, orders, _ = runs
    seen = runs.violation
    if seen is not None and is_same_violation(recorded, seen):
        return Reproduction(STILL, _describe_failure(runs, demand.run), severity=seen.severity)
    if orders and orders.refusal:
        return Reproduction(UNCLEAR, orders.refusal)
    if seen is not None:
        is_race = orders and recorded and recorded.invariant == seen.invariant == INVARIANT
        has_passed = orders and replay and replay.violation is None
        run = "another order of its inputs" if has_passed else "its run now"
        other = seen.fingerprint if is_race else ""
        return Reproduction(UNCLEAR, f"{run} shows {seen.fingerprint}", other=other)
    if replay is None:
        tried = orders.tried if orders else 0
        where = f"any of {tried} orders" if tried > 1 else "the orders that were tried"
        return Reproduction(GONE, f"the finding's requests do not fail in {where}")
    return _judge_passing_replay(replay, orders, demand)


def _describe_failure(runs: RecheckRuns, run: str) -> str:
    replay = runs.replay
    if replay is None:
        return "its requests fail"
    if runs.found_again:
        return "a new run with its inputs fails"
    if runs.orders and replay.violation is None:
        return "the violation still occurs when its inputs run in another order"
    if replay.tries > 1 and replay.hits < replay.tries:
        return f"its {run} fails in {replay.hits} of {replay.tries} replays"
    return f"its {run} fails"


def _judge_passing_replay(
    replay: LenientReplay, orders: OtherOrders | None, demand: Demand
) -> Reproduction:
    if inputs := [name for name in replay.absent if name.startswith("ext:")]:
        return Reproduction(UNCLEAR, f"the input {inputs[0]} is not possible here")
    is_stale = bool(replay.absent)
    reason = f"its {demand.run} does not fail"
    if is_stale:
        total = replay.used + len(replay.absent)
        reason = f"only {replay.used} of its {total} recorded events can still happen"
    if orders is None:
        return Reproduction(UNCLEAR if is_stale else GONE, reason)
    tried = orders.tried
    was_cut_short = tried < demand.runs and (orders.has_timed_out or orders.has_hit_step_limit)
    if was_cut_short and (is_stale or demand.has_holds):
        remedy = MORE_TIME if orders.has_timed_out else NEW_SEARCH
        made = f"a new search made only {plural(tried, 'run')}, but {demand.runs} are needed"
        return Reproduction(UNCLEAR, f"{reason}, and {made}; {remedy}", remedy)
    if is_stale:
        return Reproduction(
            GONE, f"{reason}, and its inputs do not fail in {plural(tried, 'new run')}"
        )
    reason += f", nor {'does' if tried == 1 else 'do'} {plural(tried, 'other order')} of its inputs"
    if orders.has_timed_out:
        reason += " (all that the time allowed; see --max-time)"
    return Reproduction(GONE, reason)
