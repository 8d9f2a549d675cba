"""Define the built-in pipelines, which decide in which order the passes run."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field

from demi.core.target import find
from demi.minimizer.certificate import RemovalResult, certify
from demi.minimizer.engine import Pass, Questioning
from demi.minimizer.model import Candidate, ShorterRun, Stage
from demi.minimizer.passes.clusters import (
    cut_tails,
    exchange_nodes,
    leave_out,
    leave_out_loosely,
    remove_clocks,
)
from demi.minimizer.passes.forward_search import races, search
from demi.minimizer.passes.inputs import external_ddmin, postpone, remove_externals, shrink_values
from demi.minimizer.passes.internals import (
    drop_beginnings,
    fold_timers,
    remove_chunks,
    remove_stretches,
    remove_with_more_time,
    shorten_time,
)
from demi.minimizer.passes.reorder import reorder
from demi.minimizer.problem import Oracle, Problem, lenient
from demi.scheduler.lenient import Lenient

GROUP = "demi.pipelines"  # of the entry points by which other packages add pipelines

PIPELINES = {
    "default": "demi.minimizer.pipelines.default:DEFAULT",
    "events": "demi.minimizer.pipelines.default:DEFAULT",
    "deviations": "demi.minimizer.pipelines.chosen:DEVIATIONS",
    "inputs": "demi.minimizer.pipelines.chosen:INPUTS",
    "inputs-or-deviations": "demi.minimizer.pipelines.chosen:EITHER",
}

Whys = Sequence[RemovalResult | None]

Certify = Callable[[Problem], Whys | Questioning[Whys]]

"""A function that returns the effect of removing each event of the best run, which it may shrink."""

REPEATED: Mapping[str, Pass] = {"externals": external_ddmin, "internals": remove_chunks}


@dataclass(frozen=True, slots=True)
class Pipeline:
    """The passes of a minimization, by name and in order.

    Attributes:
        once: Passes that run once, at the start.
        rounds: Passes that are repeated until a round changes nothing.
        free: The names in `rounds` that may run in any order, and are sorted by their success.
        last: Passes that polish the result.
        repeated: The passes for nondeterministic systems, where each candidate costs several runs.
        plain: Builds a strategy that replays only the inputs, as a start for a nondeterministic trace.
        oracle: Builds the strategy that replays a candidate.
        certificate: Leaves out each remaining event alone, at the end. The published baselines have
            none, since it would make their results smaller than they were.
    """

    doc: str
    once: Mapping[str, Pass] = field(default_factory=dict)
    rounds: Mapping[str, Pass] = field(default_factory=dict)
    free: frozenset[str] = frozenset()
    last: Mapping[str, Pass] = field(default_factory=dict)
    repeated: Mapping[str, Pass] = field(default_factory=lambda: REPEATED)
    plain: Callable[[Candidate], Lenient] | None = None
    oracle: Oracle = lenient
    certificate: Certify | None = None


def certified(problem: Problem) -> Questioning[Whys]:
    """Leave out each event alone, find the deciding races, and return what each removal caused."""
    whys = yield from certify(problem)
    problem.races = races(problem, problem.best)
    return whys


def by_yield(
    passes: Mapping[str, Pass], free: Collection[str], done: Sequence[Stage]
) -> list[tuple[str, Pass]]:
    """Return the (name, pass) pairs of a round in order. The passes named in `free` are sorted among
    themselves by the events that they removed per replay in the stages `done`.
    """
    names = [name for name in passes if name in free]
    best = iter(sorted(names, key=lambda name: -rate(name, done)))
    order = [next(best) if name in free else name for name in passes]
    return [(name, passes[name]) for name in order]


def rate(name: str, done: Sequence[Stage]) -> float:
    """Return the events that a pass has removed per replay, or 0 before its first replay."""
    mine = [stage for stage in done if stage.name == name]
    replays = sum(stage.replays for stage in mine)
    return sum(stage.before - stage.after for stage in mine) / replays if replays else 0.0


def find_pipeline(name: str) -> Pipeline:
    """Return the pipeline with this name. Raises UsageError, which suggests the nearest name."""
    found: Pipeline = find(PIPELINES, GROUP, name, "pipeline", "--pipeline")
    return found


STEPS = 8_000  # of the world, each search: under a second; a proof may have more (`minimize(prove=...)`)

FEW_STEPS = 1_000  # before the dearer passes: enough where few events may happen at a time

FAR = 40_000  # for a run of at most FAR_EVENTS, where a proof is near and ends everything

FAR_EVENTS = 30

FAR_TIMES = 2  # in the rounds of a minimization; the last run has such a search in any case


def bounded_search(problem: Problem, run: ShorterRun) -> ShorterRun:
    """Search exhaustively for a shorter failing run, with a small step budget. This is skipped if the run
    is proven shortest or was already searched.
    """
    if not problem.proven and problem.known.begun is not run:
        run = problem.known.begun = search(problem, run, FEW_STEPS)
    return run


def early_search(problem: Problem, run: ShorterRun) -> ShorterRun:
    """Apply `bounded_search` only to a run of more than `FAR_EVENTS` events, where a shortcut can save
    many later replays.
    """
    return bounded_search(problem, run) if len(run.plan) > FAR_EVENTS else run


def searched(problem: Problem, run: ShorterRun) -> ShorterRun:
    """Search exhaustively for a shorter failing run, with the normal step budget or, for a short run, a
    larger one. This is skipped if the run is proven shortest or was already searched.
    """
    if problem.proven or problem.known.searched is run:
        return run
    steps = STEPS
    known = problem.known
    if len(run.plan) <= FAR_EVENTS and known.far < FAR_TIMES:
        known.far = known.far + 1
        known.far_events = len(run.plan)
        steps = FAR
    known.searched = search(problem, run, steps)
    return known.searched


def proof(problem: Problem, run: ShorterRun) -> ShorterRun:
    """Try to prove that no shorter failing run exists by a final exhaustive search, and return the
    shortest run found. `problem.prove`, if set, is the step budget.
    """
    known = problem.bound if problem.proven else None
    if known is None or problem.prove:
        near = len(run.plan) <= FAR_EVENTS and problem.known.far_events != len(run.plan)
        steps = problem.prove or (FAR if near else STEPS)
        problem.known.far_events = len(run.plan)
        run = search(problem, run, steps, ordered=not problem.prove)
    if known is not None and not problem.proven and known.events == len(run.plan):
        problem.bound = known
    return run


DELETE = ("prefixes", "clock-values", "externals", "loose-topology", "causal-tails", "internals")


DEFAULT = Pipeline(
    "all passes of demi, repeated until nothing changes",
    rounds={
        "periodic-timers": fold_timers,
        "prefixes": drop_beginnings,
        "clock-values": remove_clocks,
        "long-stretches": remove_stretches,
        "externals": remove_externals,
        "timers-between": fold_timers,
        "values": shrink_values,
        "loose-topology": leave_out_loosely,
        "causal-tails": cut_tails,
        "early-search": early_search,
        "internals": remove_chunks,
        "topology": leave_out,
        "short-search": bounded_search,
        "delay-inputs": postpone,
        "more-time": remove_with_more_time,
        "other-nodes": exchange_nodes,
        "forward-search": searched,
    },
    free=frozenset(DELETE),
    last={"time": shorten_time, "values": shrink_values, "order": reorder, "proof": proof},
    certificate=certified,
)
