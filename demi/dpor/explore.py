"""The front: explore a program of a subject with an algorithm, within bounds, and say what was covered.

An answer is a verdict together with what it covers: complete or not, which bound was
reached, how many classes, blocked runs and cut runs, and which relation was in use.

What is checked: every invariant after every step of every explored execution, one execution per class
of the dependence in use.  Nodes' own states and everything that depends on them in any order are covered
in full.  A property of several nodes *at one moment* may hold at every moment of the explored executions
and fail in an equivalent one; `sound_for="global"` makes steps that change what invariants see depend on
each other.  `Result.sound` says whether that is needed.

Without a named algorithm, classes and states are both tried for a second or two and the faster goes on;
a program that is not sound as classes is gone over as states where it can be.  Iterative deepening
raises one bound round by round, so that the violation that needs least is found first.
"""

from __future__ import annotations

import itertools
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial

from demi.authoring.liveness import Obligation
from demi.core.errors import UsageError
from demi.core.events import External, Program
from demi.dpor.algorithms import (
    ClockRead,
    DelayWalk,
    StateKey,
    States,
    StateSearch,
    walk_classic,
    walk_naive,
    walk_source,
)
from demi.dpor.bounds import Bounds, shares
from demi.dpor.dependence import NeedWider
from demi.dpor.depth_first import First, lowest
from demi.dpor.optimal import NeedSource, OptimalWalk
from demi.dpor.parallel import Part, Partition, SubtreeTask, explore_parallel
from demi.dpor.result import Result, Saved, all_local, result_of, together
from demi.dpor.resume import (
    Searches,
    can_resume,
    check,
    known_inputs,
    load,
    load_shares,
    load_states,
    load_tasks,
    save,
    save_shares,
    save_states,
    save_tasks,
)
from demi.dpor.state_stack import Setup, Space
from demi.dpor.tally import OVER, ExecutionTally, Leaf, Report, SearchEnd, Stop
from demi.interpose.actors.world import actors, plain_actors
from demi.scheduler.execute import Subject
from demi.scheduler.record import Taken
from demi.scheduler.workers import TaskEngine

BLOCKED_SHARE_MAX = 0.5  # above it, optimal's dearer race analysis pays
TRY_RUNS, TRY_STATES = 3_000, 30_000  # a second or two each
COMPARED = "an invariant may compare several nodes at one moment, which takes every state"


def classes_or_states(
    search: Callable[..., Result], visit: Callable[[str, int], Result], both: bool, sound: bool
) -> Result:
    """search(algorithm, why, share of blocked runs to give up at, runs) and visit(why, states): one
    search each.  both: states may be searched.  sound: classes are, for these invariants.

    Both are tried for a fixed number of runs and of states; where neither ends, runs cut by their
    length decide: every class of every length is then explored, which states do once.
    """
    few = f"at most {BLOCKED_SHARE_MAX:.0%} of the runs were blocked"
    if both:
        tried = search("source", few, BLOCKED_SHARE_MAX, TRY_RUNS)
        if tried.ended is SearchEnd.DONE and not sound and not tried.violations:
            seen = visit(COMPARED, TRY_STATES)
            return tried if seen.ended in (SearchEnd.EXECUTIONS, SearchEnd.SECONDS) else seen
        if tried.ended not in (SearchEnd.EXECUTIONS, SearchEnd.BLOCKED):
            return tried
        if tried.ended is SearchEnd.EXECUTIONS:
            why = f"source had not ended after {TRY_RUNS:,} runs"
            seen = visit(why, TRY_STATES)
            if seen.ended is not SearchEnd.EXECUTIONS:
                return seen
            if tried.cut:
                return visit(f"{tried.cut:,} of the first {TRY_RUNS:,} runs of source were cut", 0)
    result = search("source", few, BLOCKED_SHARE_MAX)
    if result.ended is SearchEnd.BLOCKED:
        runs = result.executions + result.blocked
        result = search("optimal", f"{result.blocked} of {runs} runs of source were blocked")
    return result


def delayed(space: Space, tally: ExecutionTally, first: First) -> DelayWalk:
    """Delay bounding over the rotating queue."""
    delays = space.setup.bounds.delays
    if delays is None:
        raise UsageError("algorithm delays needs a bound on delays")
    return DelayWalk(space, tally, delays)


ALGORITHMS: dict[str, Callable[[Space, ExecutionTally, First], Searches]] = {
    "naive": walk_naive,
    "classic": walk_classic,
    "source": walk_source,
    "optimal": OptimalWalk,
    "delays": delayed,
}
STATEFUL = "stateful"
CUT_RUNS = "a bound on a total, or a run cut by its length, is beyond wakeup trees"
ALIKE = "nodes are interchangeable: states that differ only in which is which count once"


def explore(
    subject: Subject,
    program: Program,
    *,
    algorithm: str = "auto",
    bounds: Bounds | None = None,
    max_executions: int = 0,
    seconds: float = 0.0,
    prefix: Sequence[Taken] = (),
    seed: int = 0,
    keep: int = 1,
    sound_for: str = "local",
    use_commutes: bool = True,
    first: First = lowest,
    on_leaf: Leaf | None = None,
    on_begin: Callable[[], None] | None = None,
    progress: Report | None = None,
    verify: bool = True,
    state_key: StateKey | None = None,
    resume: Saved | None = None,
    share: tuple[int, ...] = (),
) -> Result:
    """Explore every order in which the externals of `program` and all that follows may happen.

    algorithm: a name in `ALGORITHMS`, "stateful", or "auto": source, moving to optimal when more than
    half of the runs are blocked, or to stateful; with a bound on delays, "delays".
    prefix: choices taken first, in this order.
    keep: violations to find before stopping, 0 to explore to the end.  sound_for: see the module.
    first: the base strategy.  on_leaf: sees every maximal execution; on_begin is called
    first, and again when the search has to start over (another algorithm, a wider relation).
    verify: run some executions twice to catch a target that does not repeat.
    state_key: see `stateful.StateKey`.
    resume: where an earlier exploration of the same ended (`Result.resume`); counts go on.
    share: of the interruptions, for each node; (): every way to share them, one after the other.

    Raises UsageError, DivergenceError, ContractError.
    """
    known = ("auto", *ALGORITHMS, STATEFUL)
    if algorithm not in known:
        raise UsageError(f"unknown algorithm {algorithm!r}", remedy="known: " + ", ".join(known))
    if sound_for not in ("local", "global"):
        raise UsageError(f"sound_for is local or global, not {sound_for!r}")
    bounds = bounds or Bounds()
    if bounds.delays is not None and algorithm not in ("auto", "delays"):
        raise UsageError(
            f"a bound on delays is about schedules: {algorithm} explores classes",
            remedy="leave the algorithm to auto",
        )
    if bounds.interruptions is not None and algorithm == STATEFUL:
        raise UsageError(
            "interruptions are explored in classes of runs, not in states",
            remedy="leave the algorithm to auto",
        )
    if bounds.interruptions is not None and not share:
        return over_shares(
            lambda share, seed, keep, seconds, resume: explore(
                subject, program, algorithm=algorithm, bounds=bounds, max_executions=max_executions,
                seconds=seconds, prefix=prefix, seed=seed, keep=keep, sound_for=sound_for,
                use_commutes=use_commutes, first=first, on_leaf=on_leaf, on_begin=on_begin,
                progress=progress, verify=verify, state_key=state_key, resume=resume, share=share,
            ),
            shares(bounds.interruptions, len(subject.world.names)), seed, keep, seconds, resume,
            known_inputs(program, prefix),
        )  # fmt: skip
    setup = Setup(
        subject, program, bounds, tuple(prefix), seed, sound_for == "global", use_commutes, share
    )

    began = time.monotonic()

    def left() -> float:
        return max(OVER, seconds - (time.monotonic() - began)) if seconds else 0.0

    def visit(why: str, states_max: int) -> Result:
        return _stateful(setup, why, state_key, keep, states_max, left(), progress, resume)

    if resume is not None and resume.get("algorithm") == STATEFUL:
        return visit("resumed", max_executions)
    if algorithm == STATEFUL:
        return visit("as asked", max_executions)

    def search(name: str, why: str, quit_blocked: float = 1.0, runs_max: int = 0) -> Result:
        def tally() -> ExecutionTally:
            return ExecutionTally(
                max_executions=runs_max or max_executions, seconds=left(), keep=keep, on_leaf=on_leaf,
                progress=progress, quit_blocked=quit_blocked, verify=verify,
            )  # fmt: skip

        return _search(setup, name, why, tally, first, on_begin, resume)

    if resume is not None:
        return search(str(resume.get("algorithm")), "resumed")
    if algorithm != "auto":
        return search(algorithm, "as asked")
    if bounds.delays is not None:
        return search("delays", "delays are bounded")
    world = subject.world
    both = on_leaf is None and not max_executions
    if both and space_has_loops(subject):
        return visit("obligations can stay open in a loop of states", 0)
    sound = setup.watched or all_local(subject)
    return classes_or_states(search, visit, both and plain_actors(world) is not None, sound)


def space_has_loops(subject: Subject) -> bool:
    """Is something owed, in a world that recognizes its states?"""
    owed = any(isinstance(one, Obligation) for one in subject.invariants)
    return owed and subject.world.observe().moment(whole=False) is not None


def _search(
    setup: Setup, name: str, why: str, make_tally: Callable[[], ExecutionTally], first: First,
    on_begin: Callable[[], None] | None, resume: Saved | None,
) -> Result:  # fmt: skip
    """One search to its end; starts over where an algorithm or the relation turns out too narrow."""
    tails = resume is not None and bool(resume.get("tails"))
    while True:
        space, tally = Space(setup, tails), make_tally()
        if on_begin is not None and resume is None:
            on_begin()
        if resume is not None:
            check(resume, space, name)
        walk = ALGORITHMS[name](space, tally, first)
        try:
            if resume is not None:
                load(resume, walk)
            walk.run()
        except NeedWider:
            tails, resume = True, None
            continue
        except NeedSource:
            name, why = "source", CUT_RUNS
            continue
        except Stop:
            pass
        except KeyboardInterrupt:
            tally.ended = SearchEnd.INTERRUPTED
        classes = walk.classes if isinstance(walk, DelayWalk) else None
        tally.classes = tally.executions + tally.cut if classes is None else len(classes)
        result = result_of(space, tally, name, why)
        early = tally.ended in (SearchEnd.EXECUTIONS, SearchEnd.SECONDS, SearchEnd.INTERRUPTED)
        if early and can_resume(walk):
            result = replace(result, resume=save(walk, name))
        elif early:
            result = replace(
                result, notes=(*result.notes, f"{name} cannot be resumed: it starts over")
            )
        return result


def explore_processes(
    make: Callable[[], Subject],
    program: Program,
    *,
    workers: int,
    bounds: Bounds | None = None,
    prefix: Sequence[Taken] = (),
    seed: int = 0,
    keep: int = 1,
    sound_for: str = "local",
    use_commutes: bool = True,
    seconds: float = 0.0,
    progress: Callable[[Part, int, int], None] | None = None,
    resume: Saved | None = None,
    share: tuple[int, ...] = (),
    elsewhere: Callable[[Partition], TaskEngine[SubtreeTask, Part]] | None = None,
) -> Result:
    """Source-DPOR over several processes; see `explore` and `parallel.explore_parallel`."""
    bounds = bounds or Bounds()
    if bounds.interruptions is not None and not share:
        return over_shares(
            lambda share, seed, keep, seconds, resume: explore_processes(
                make, program, workers=workers, bounds=bounds, prefix=prefix, seed=seed, keep=keep,
                sound_for=sound_for, use_commutes=use_commutes, seconds=seconds, progress=progress,
                resume=resume, share=share, elsewhere=elsewhere,
            ),
            shares(bounds.interruptions, len(make().world.names)), seed, keep, seconds, resume,
            known_inputs(program, prefix),
        )  # fmt: skip
    if bounds.delays is not None:
        raise UsageError("a bound on delays is explored by one process")

    setup_of = partial(
        Setup, program=program, bounds=bounds, prefix=tuple(prefix), seed=seed,
        watched=sound_for == "global", use_hook=use_commutes, interruptions=share,
    )  # fmt: skip

    tally = ExecutionTally()
    space = Space(setup_of(make()))
    before, left = Part(), None
    if resume is not None:
        check(resume, space, "source")
        before, left = load_tasks(resume, space)
    whole, left = explore_parallel(
        make, setup_of, workers=workers, keep=keep, seconds=seconds, progress=progress, resume=left,
        elsewhere=elsewhere,
    )  # fmt: skip
    whole.add(before)
    space.total = whole.steps
    space.gate.bit |= whole.bit
    tally.executions, tally.blocked, tally.cut = whole.executions, whole.blocked, whole.cut
    tally.classes = whole.executions + whole.cut
    tally.depth, tally.ended, tally.violations = whole.depth, whole.ended, whole.violations
    result = result_of(space, tally, "source", f"over {workers} processes")
    if whole.ended in (SearchEnd.SECONDS, SearchEnd.INTERRUPTED, SearchEnd.GONE):
        return replace(result, resume=save_tasks(space, whole, left))
    return result


def over_shares(
    search: Callable[[tuple[int, ...], int, int, float, Saved | None], Result],
    every: Sequence[tuple[int, ...]],
    seed: int,
    keep: int,
    seconds: float,
    resume: Saved | None,
    externals: Sequence[External],
) -> Result:
    """search(share, seed, keep, seconds, resume) for each way to share interruptions, as one result.

    Two things in one turn may be two tasks in one set; under the seed ~seed they leave it the other way.
    """
    began = time.monotonic()
    begin, whole = load_shares(resume, externals)
    ways = list(itertools.product(every, (seed, ~seed)))
    for number, (share, order) in enumerate(ways[begin:], begin):
        left = max(OVER, seconds - (time.monotonic() - began)) if seconds else 0.0
        more = keep and keep - (len(whole.violations) if whole else 0)
        found = search(share, order, more, left, resume if number == begin else None)
        found = replace(found, seeds={one.fingerprint: order for one, _ in found.violations})
        before, whole = whole, found if whole is None else together(whole, found)
        if found.ended not in (SearchEnd.DONE, SearchEnd.VIOLATION):
            return replace(whole, resume=save_shares(found, number, before))
        if keep and len(whole.violations) >= keep:
            break
    assert whole is not None  # there is a way to share nothing, too
    return replace(whole, resume=None)


def _stateful(
    setup: Setup, why: str, key: StateKey | None, keep: int, max_states: int, seconds: float,
    progress: Report | None, resume: Saved | None,
) -> Result:  # fmt: skip
    found: States | None = None
    while found is None:
        space, tally = Space(setup), ExecutionTally()
        if resume is not None:
            check(resume, space, STATEFUL)
            known = actors(space.world)
            if known is not None:
                known.reads_clock |= bool(resume.get("clocks"))
        with suppress(ClockRead):  # it starts over
            search = StateSearch(space, key)
            if resume is not None:
                load_states(resume, search)
            found = search.run(keep=keep, max_states=max_states, seconds=seconds, progress=progress)
    if not keep or len(found.violations) < keep:
        loops = tuple(search.livelocks().values())
        ended = SearchEnd.VIOLATION if keep and loops else found.ended
        found = replace(found, violations=(*found.violations, *loops), ended=ended)
    tally.ended, tally.cut, tally.depth = found.ended, found.cut, found.depth
    tally.violations = {
        violation.fingerprint: (violation, run) for violation, run in found.violations
    }
    result = result_of(space, tally, STATEFUL, why)
    notes = (*result.notes, ALIKE) if search.symmetric else result.notes
    early = found.ended in (SearchEnd.EXECUTIONS, SearchEnd.SECONDS, SearchEnd.INTERRUPTED)
    return replace(
        result,
        states=found.states,
        transitions=found.transitions,
        seconds=found.seconds,
        notes=notes,
        resume=save_states(search, STATEFUL) if early else None,
    )


def deepen(
    search: Callable[[Bounds], Result], bounds: Bounds, name: str, low: int, high: int
) -> Iterator[tuple[Bounds, Result]]:
    """Rounds with the bound `name` at low .. high, beside the other bounds.

    Ends after a round that found something, that ended early, or that `name` did not hold back: more of
    it would change nothing.
    """
    for value in range(low, high + 1):
        within = replace(bounds, **{name: value})
        result = search(within)
        yield within, result
        bit = result.limit.split(", ")
        if result.violations or result.ended is not SearchEnd.DONE or name not in bit:
            return
