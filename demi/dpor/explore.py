"""The entry points of systematic exploration, which return a verdict together with what it covers.

Every invariant is checked after every step of one execution per equivalence class. That fully covers
properties of single nodes. A property that compares several nodes at one moment may fail only in
another execution of the class; `sound_for="global"` covers those too, and `Result.sound` says whether
it is needed. An invariant on a history implies it, and the default algorithm tries it as a second pass.

By default, DPOR is tried briefly. It then takes turns with a stateful search, or leaves the rest to that if
it cannot cover the invariants. `deepen` raises one bound round by round, so that the simplest violation is
found first.
"""

from __future__ import annotations

import itertools
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from functools import partial

from demi.authoring.liveness import Obligation
from demi.core.errors import UsageError
from demi.core.events import External, Program
from demi.core.formatting import plural
from demi.core.world import SupportsHiddenState, World, supports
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
from demi.dpor.bounds import Bounds, divisions_among_nodes
from demi.dpor.dependence import NeedWider
from demi.dpor.depth_first import First, choose_lowest
from demi.dpor.optimal import NeedSource, OptimalWalk
from demi.dpor.parallel import Part, Partition, SubtreeTask, explore_parallel
from demi.dpor.result import (
    MOMENTS,
    Result,
    Saved,
    all_local,
    has_history,
    merge_results,
    result_of,
)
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

# Above this fraction of blocked runs, optimal DPOR's costlier race analysis pays off.
BLOCKED_SHARE_MAX = 0.5
# Each of the first trials takes a second or two.
TRY_RUNS = 3_000
TRY_STATES = 30_000
STATES_GROWTH = 4
RUNS_GROWTH = 3  # Less, since DPOR starts over in each turn, while the states are kept.
SECOND_PASS_RUNS = 100
SECOND_PASS_FACTOR = 4
"""The pass that checks every moment gets so many runs, or so many times those of the first pass."""
EVERY_ORDER = "an invariant may compare several nodes at one moment, so their steps are dependent"
COMPARED = "an invariant may compare several nodes at one moment, so every state must be visited"
CLASSES_DONE = "DPOR has finished without a violation, which covers the invariants of single nodes"


def classes_or_states(
    search: Callable[..., Result], visit: Callable[[str, int], Result], both: bool, sound: bool
) -> Result:
    """Choose between DPOR and stateful search by trials, and return the chosen search's result.

    If DPOR's first trial does not finish, the stateful search goes on alone where DPOR cannot cover the
    invariants or hits the step bound. Otherwise they take ever longer turns, since either can be
    exponentially faster, until the states fill the memory.

    Args:
        search: Runs DPOR, given (algorithm, reason, blocked fraction to give up at, run limit).
        visit: Runs a stateful search, given (reason, state limit).
        both: Whether a stateful search is possible.
        sound: Whether one execution per class suffices for the invariants.
    """
    few = f"at most {BLOCKED_SHARE_MAX:.0%} of the runs were blocked"
    if both:
        tried = search("source", few, BLOCKED_SHARE_MAX, TRY_RUNS)
        if tried.ended is SearchEnd.DONE and not sound and not tried.violations:
            seen = visit(COMPARED, TRY_STATES)
            return tried if seen.ended in _LIMITS else seen
        if tried.ended not in (SearchEnd.EXECUTIONS, SearchEnd.BLOCKED):
            return tried
        if not sound:
            return visit(COMPARED, 0)
        runs_max = TRY_RUNS
        states_max = TRY_STATES
        while tried.ended is SearchEnd.EXECUTIONS:
            seen = visit(f"source-DPOR had not finished after {runs_max:,} runs", states_max)
            if seen.ended is SearchEnd.EXECUTIONS and tried.cut:
                cut = f"{tried.cut:,} of the first {runs_max:,} runs of source-DPOR"
                return visit(f"{cut} hit the step bound", 0)
            if seen.ended is SearchEnd.MEMORY and not tried.cut:
                break
            if seen.ended is not SearchEnd.EXECUTIONS:
                return seen
            runs_max *= RUNS_GROWTH
            states_max *= STATES_GROWTH
            tried = search("source", few, BLOCKED_SHARE_MAX, runs_max)
            if tried.ended not in (SearchEnd.EXECUTIONS, SearchEnd.BLOCKED):
                return tried
    result = search("source", few, BLOCKED_SHARE_MAX)
    if result.ended is SearchEnd.BLOCKED:
        runs = result.executions + result.blocked
        result = search(
            "optimal", f"{result.blocked} of {runs} runs of source-DPOR were blocked by sleep sets"
        )
    return result


def make_delay_search(space: Space, tally: ExecutionTally, first: First) -> DelayWalk:
    """Create a delay-bounded search. Raises UsageError if there is no bound on delays."""
    delays = space.setup.bounds.delays
    if delays is None:
        raise UsageError('the algorithm "delays" needs a bound on delays')
    return DelayWalk(space, tally, delays)


ALGORITHMS: dict[str, Callable[[Space, ExecutionTally, First], Searches]] = {
    "naive": walk_naive,
    "classic": walk_classic,
    "source": walk_source,
    "optimal": OptimalWalk,
    "delays": make_delay_search,
}
STATEFUL = "stateful"
CUT_RUNS = (
    "optimal DPOR does not support a bound on the total number of some events, or runs"
    " that hit the step bound"
)
_LIMITS = (SearchEnd.EXECUTIONS, SearchEnd.SECONDS, SearchEnd.MEMORY)
ALIKE = "nodes are interchangeable, so states that differ only in node names are counted once"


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
    first: First = choose_lowest,
    on_leaf: Leaf | None = None,
    on_begin: Callable[[], None] | None = None,
    progress: Report | None = None,
    verify: bool = True,
    state_key: StateKey | None = None,
    resume: Saved | None = None,
    share: tuple[int, ...] = (),
    final_inputs: int = 0,
) -> Result:
    """Explore every order of the program's external events and of everything that they cause.

    Raises UsageError, DivergenceError or ContractError.

    Args:
        algorithm: A name in `ALGORITHMS`, "stateful" or "auto". "auto" starts with source-DPOR and may
            switch to optimal DPOR or stateful search; with a bound on delays, it uses "delays".
        prefix: Choices to take first, in this order.
        keep: How many violations to find before stopping, or 0 to explore everything.
        sound_for: "local", or "global" to also cover invariants that compare several nodes.
        first: The base strategy.
        on_leaf: Is called for every maximal execution.
        on_begin: Is called at the start, and whenever the search has to start over.
        verify: Whether to repeat some executions, to detect a nondeterministic target.
        state_key: Identifies states in a stateful search; see `StateKey`.
        resume: The `Result.resume` of an earlier exploration to continue.
        share: The interruptions allowed at each node, or () to try every division in turn.
        final_inputs: How many of the program's last externals wait until nothing else can happen.
    """
    known = ("auto", *ALGORITHMS, STATEFUL)
    if algorithm not in known:
        raise UsageError(f"unknown algorithm {algorithm!r}", remedy="known: " + ", ".join(known))
    if sound_for not in ("local", "global"):
        raise UsageError(f'sound_for must be "local" or "global", not {sound_for!r}')
    bounds = bounds or Bounds()
    if bounds.delays is not None and algorithm not in ("auto", "delays"):
        raise UsageError(
            f"a bound on delays cannot be combined with {algorithm}, which skips equivalent orders",
            remedy='use the algorithm "auto"',
        )
    if bounds.interruptions is not None and algorithm == STATEFUL:
        raise UsageError(
            "a stateful search does not support a bound on interruptions",
            remedy='use the algorithm "auto"',
        )
    if bounds.interruptions is not None and not share:
        return search_each_division(
            lambda share, seed, keep, seconds, resume: explore(
                subject,
                program,
                algorithm=algorithm,
                bounds=bounds,
                max_executions=max_executions,
                seconds=seconds,
                prefix=prefix,
                seed=seed,
                keep=keep,
                sound_for=sound_for,
                use_commutes=use_commutes,
                first=first,
                on_leaf=on_leaf,
                on_begin=on_begin,
                progress=progress,
                verify=verify,
                state_key=state_key,
                resume=resume,
                share=share,
                final_inputs=final_inputs,
            ),
            divisions_among_nodes(bounds.interruptions, len(subject.world.names)),
            seed,
            keep,
            seconds,
            resume,
            known_inputs(program, prefix),
        )
    setup = Setup(
        subject,
        program,
        bounds,
        tuple(prefix),
        seed,
        sound_for == "global" or has_history(subject),
        use_commutes,
        share,
        final_inputs,
    )

    began = time.monotonic()

    def seconds_left() -> float:
        """Return the remaining time, or 0 if there is no limit."""
        return max(OVER, seconds - (time.monotonic() - began)) if seconds else 0.0

    states = _StatefulSearch(setup, state_key, keep, progress, resume)

    def visit(why: str, states_max: int) -> Result:
        """Continue the stateful search up to `states_max` states; `why` is the reported reason."""
        return states.run(why, states_max, seconds_left())

    is_resumed = resume is not None and resume.get("algorithm") == STATEFUL
    if is_resumed or algorithm == STATEFUL:
        if state_key is None:
            _require_visible_state(subject.world)
        return states.save_rest(visit("resumed" if is_resumed else "as asked", max_executions))

    def search(
        name: str, why: str, quit_blocked: float = 1.0, runs_max: int = 0, setup: Setup = setup
    ) -> Result:
        """Run the named DPOR algorithm; `why` is the reported reason."""

        def tally() -> ExecutionTally:
            """Create the counters and limits for one attempt of the search."""
            return ExecutionTally(
                max_executions=runs_max or max_executions,
                seconds=seconds_left(),
                keep=keep,
                on_leaf=on_leaf,
                progress=progress,
                quit_blocked=quit_blocked,
                verify=verify,
            )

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
        why = "an obligation can stay open in a loop of states, which only a stateful search finds"
        return states.save_rest(visit(why, 0))
    sound = setup.watched or all_local(subject)
    has_states = both and plain_actors(world) is not None
    result = classes_or_states(search, visit, has_states, sound)
    if not both or result.sound or result.ended is not SearchEnd.DONE or result.violations:
        return states.save_rest(result)
    runs_max = max(SECOND_PASS_RUNS, SECOND_PASS_FACTOR * result.executions)
    second = search("source", EVERY_ORDER, runs_max=runs_max, setup=replace(setup, watched=True))
    result = _with_second_pass(result, second)
    is_open = has_states and second.ended is SearchEnd.EXECUTIONS and not second.violations
    return _after_classes(states.save_rest(visit(COMPARED, 0))) if is_open else result


def _after_classes(seen: Result) -> Result:
    """Add to an unfinished stateful search what the finished DPOR before it has shown."""
    if seen.ended is SearchEnd.DONE or seen.violations:
        return seen
    return replace(seen, notes=(*seen.notes, CLASSES_DONE))


def _with_second_pass(first: Result, second: Result) -> Result:
    """Return the result of a search by classes and of a second one that was to check every moment."""
    if second.violations or second.ended is SearchEnd.INTERRUPTED:
        return replace(second, resume=None)
    if second.ended is not SearchEnd.DONE:
        return first
    checked = f"a second pass of {plural(second.executions, 'run')} has checked every moment"
    notes = tuple(checked if note == MOMENTS else note for note in first.notes)
    return replace(first, sound=True, notes=notes, seconds=first.seconds + second.seconds)


def _require_visible_state(world: World) -> None:
    """Raise UsageError if a stateful search would take different states of a world for the same."""
    hidden = world.hidden_state if supports(world, SupportsHiddenState) else ""
    if hidden:
        raise UsageError(
            f"a stateful search cannot tell the states of this target apart, since it does not see {hidden}",
            where=f"--algorithm {STATEFUL}",
            remedy="leave out --algorithm; --global covers invariants that compare several nodes",
        )


def space_has_loops(subject: Subject) -> bool:
    """Return whether livelocks can be searched for: the subject has a liveness property (`Obligation`),
    and its world can recognize repeated states.
    """
    owed = any(isinstance(invariant, Obligation) for invariant in subject.invariants)
    return owed and subject.world.observe().moment(whole=False) is not None


def _search(
    setup: Setup,
    name: str,
    why: str,
    make_tally: Callable[[], ExecutionTally],
    first: First,
    on_begin: Callable[[], None] | None,
    resume: Saved | None,
) -> Result:
    """Run one DPOR search, restarting it if the algorithm or the dependence relation proves too narrow."""
    tails = resume is not None and bool(resume.get("tails"))
    while True:
        space = Space(setup, tails)
        tally = make_tally()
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
            tails = True
            resume = None
            continue
        except NeedSource:
            name = "source"
            why = CUT_RUNS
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
                result,
                notes=(
                    *result.notes,
                    f"{name} cannot be resumed: the search will start over",
                ),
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
    final_inputs: int = 0,
) -> Result:
    """Explore with source-DPOR in several processes. See `explore` for the arguments."""
    bounds = bounds or Bounds()
    if bounds.interruptions is not None and not share:
        return search_each_division(
            lambda share, seed, keep, seconds, resume: explore_processes(
                make,
                program,
                workers=workers,
                bounds=bounds,
                prefix=prefix,
                seed=seed,
                keep=keep,
                sound_for=sound_for,
                use_commutes=use_commutes,
                seconds=seconds,
                progress=progress,
                resume=resume,
                share=share,
                elsewhere=elsewhere,
                final_inputs=final_inputs,
            ),
            divisions_among_nodes(bounds.interruptions, len(make().world.names)),
            seed,
            keep,
            seconds,
            resume,
            known_inputs(program, prefix),
        )
    if bounds.delays is not None:
        raise UsageError("a search with a bound on delays runs in a single process")

    subject = make()
    setup_of = partial(
        Setup,
        program=program,
        bounds=bounds,
        prefix=tuple(prefix),
        seed=seed,
        watched=sound_for == "global" or has_history(subject),
        use_hook=use_commutes,
        interruptions=share,
        final_inputs=final_inputs,
    )

    tally = ExecutionTally()
    space = Space(setup_of(subject))
    before = Part()
    left = None
    if resume is not None:
        check(resume, space, "source")
        before, left = load_tasks(resume, space)
    whole, left = explore_parallel(
        make,
        setup_of,
        workers=workers,
        keep=keep,
        seconds=seconds,
        progress=progress,
        resume=left,
        elsewhere=elsewhere,
    )
    whole.add(before)
    space.total = whole.steps
    space.gate.bit |= whole.bit
    tally.executions = whole.executions
    tally.blocked = whole.blocked
    tally.cut = whole.cut
    tally.classes = whole.executions + whole.cut
    tally.depth = whole.depth
    tally.ended = whole.ended
    tally.violations = whole.violations
    result = result_of(space, tally, "source", f"over {workers} processes")
    if whole.ended in (SearchEnd.SECONDS, SearchEnd.INTERRUPTED, SearchEnd.GONE):
        return replace(result, resume=save_tasks(space, whole, left))
    return result


def search_each_division(
    search: Callable[[tuple[int, ...], int, int, float, Saved | None], Result],
    every: Sequence[tuple[int, ...]],
    seed: int,
    keep: int,
    seconds: float,
    resume: Saved | None,
    externals: Sequence[External],
) -> Result:
    """Run `search` once for each way in `every` to divide the budget of event loop interruptions among
    the nodes, and merge the results.

    Each division runs under `seed` and `~seed`, which iterate sets of tasks in opposite orders.
    """
    began = time.monotonic()
    begin, whole = load_shares(resume, externals)
    ways = list(itertools.product(every, (seed, ~seed)))
    for number, (share, order) in enumerate(ways[begin:], begin):
        left = max(OVER, seconds - (time.monotonic() - began)) if seconds else 0.0
        more = keep and keep - (len(whole.violations) if whole else 0)
        found = search(share, order, more, left, resume if number == begin else None)
        found = replace(
            found, seeds={violation.fingerprint: order for violation, _ in found.violations}
        )
        before = whole
        whole = found if whole is None else merge_results(whole, found)
        if found.ended not in (SearchEnd.DONE, SearchEnd.VIOLATION):
            return replace(whole, resume=save_shares(found, number, before))
        if keep and len(whole.violations) >= keep:
            break
    assert whole is not None  # There is always at least one division.
    return replace(whole, resume=None)


class _StatefulSearch:
    """A stateful search that keeps its states from one turn to the next."""

    def __init__(
        self,
        setup: Setup,
        key: StateKey | None,
        keep: int,
        progress: Report | None,
        resume: Saved | None,
    ) -> None:
        self._setup = setup
        self._key = key
        self._keep = keep
        self._progress = progress
        self._resume = resume
        self._search: StateSearch | None = None
        self._seconds = 0.0

    def run(self, why: str, max_states: int, seconds: float) -> Result:
        """Continue until there are `max_states` states in all. Start over if a node reads its clock."""
        keep = self._keep
        found: States | None = None
        while found is None:
            try:
                search = self._search or self._begin()
                self._search = search
                found = search.run(
                    keep=keep, max_states=max_states, seconds=seconds, progress=self._progress
                )
            except ClockRead:  # The clocks are now part of the state.
                self._search = None
                self._resume = None
        self._seconds += found.seconds
        if not keep or len(found.violations) < keep:
            loops = tuple(search.livelocks().values())
            ended = SearchEnd.VIOLATION if keep and loops else found.ended
            found = replace(found, violations=(*found.violations, *loops), ended=ended)
        tally = ExecutionTally()
        tally.ended = found.ended
        tally.cut = found.cut
        tally.depth = found.depth
        tally.violations = {
            violation.fingerprint: (violation, run) for violation, run in found.violations
        }
        result = result_of(search.space, tally, STATEFUL, why)
        return replace(
            result,
            states=found.states,
            transitions=found.transitions,
            seconds=self._seconds,
            notes=(*result.notes, ALIKE) if search.symmetric else result.notes,
        )

    def save_rest(self, result: Result) -> Result:
        """Add what is needed to resume a result, if it is the last one of `run` and has ended early."""
        is_early = result.ended in (*_LIMITS, SearchEnd.INTERRUPTED)
        if self._search is None or result.algorithm != STATEFUL or not is_early:
            return result
        return replace(result, resume=save_states(self._search, STATEFUL))

    def _begin(self) -> StateSearch:
        space = Space(self._setup)
        if self._resume is not None:
            check(self._resume, space, STATEFUL)
            known = actors(space.world)
            if known is not None:
                known.reads_clock |= bool(self._resume.get("clocks"))
        search = StateSearch(space, self._key)
        if self._resume is not None:
            load_states(self._resume, search)
        return search


def deepen(
    search: Callable[[Bounds], Result], bounds: Bounds, name: str, low: int, high: int
) -> Iterator[tuple[Bounds, Result]]:
    """Search with the bound `name` at each value from `low` to `high`, and yield each round's result.

    It stops after a round that finds a violation, ends early, or was not limited by that bound.
    """
    for value in range(low, high + 1):
        within = replace(bounds, **{name: value})
        result = search(within)
        yield within, result
        bit = result.limit.split(", ")
        if result.violations or result.ended is not SearchEnd.DONE or name not in bit:
            return
