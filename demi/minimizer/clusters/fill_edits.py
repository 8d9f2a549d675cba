"""List the edits that bring fills into a list of steps, or spell them out as operations again.

A *fill* is one step that makes many writes. The other terms are those of `edits.py`.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import replace
from itertools import groupby, pairwise

from demi.core.clusters.client_lines import OK, is_read_only, server_of
from demi.faults.clusters.load import make_fill
from demi.faults.kinds import CRASH, DISK_POINT
from demi.faults.recognize import kind_of
from demi.history.clusters.steps import InjectionStep, OperationStep, Step, StepList, WaitStep
from demi.minimizer.clusters.edits import (
    MAX_PARTS,
    MAX_ROLLS,
    REACHES,
    SHORT_WAIT_SECONDS,
    list_windows,
)
from demi.minimizer.clusters.shrink import Edit, Edits, list_fills

MAX_SPELLED_WRITES = 3
SPELLED_WRITE_SECONDS = 0.2
"""A fill with so few writes is tried as single ones, each with time to reach the other servers."""
MISSES_BEFORE_FILL = 2
"""A window with a fill is tried only after the same window has passed so often without one, since most
failures need no compaction. Larger fills follow at the rate of two for each further miss."""


def spell_out_fills(run: StepList, source: StepList) -> StepList:
    """Put unused writes of the source in the place of each tiny fill.

    A fill is one event, so the story could name neither its values nor the code that the servers run for it.
    """
    used = {step.group for step in run.steps}
    spare = [
        step
        for step in source.operations
        if step.group not in used and not is_read_only(step.operation.name)
    ]
    for group in dict.fromkeys(fill.group for fill in list_fills(run.steps)):
        fill, *further = (fill for fill in list_fills(run.steps) if fill.group == group)
        server = fill.external.args["server"]
        own = [step for step in spare if server_of(step.operation.client) == server]
        if further or not 0 < fill.writes <= min(MAX_SPELLED_WRITES, len(own)):
            continue
        spare = [step for step in spare if step not in own[: fill.writes]]
        writes = (
            replace(
                step,
                seconds=fill.seconds + number * SPELLED_WRITE_SECONDS,
                position=fill.position,
                leader=fill.leader,
            )
            for number, step in enumerate(own[: fill.writes])
        )
        run = run.shifted(fill.position + 1, fill.writes * SPELLED_WRITE_SECONDS)
        at = run.steps.index(fill)
        run = replace(run, steps=(*run.steps[:at], *writes, *run.steps[at + 1 :]))
    return run


def list_loads(run: StepList, cited: Collection[str]) -> Edits:
    """Replace a *load*, which is a longer sequence of uncited operations, by one fill.

    Some failures need many operations only to reach a threshold, such as the length of the log at which
    the servers compact it. Removing single operations then gains nothing, whereas the number of a fill's
    writes can be reduced in a few runs. A fill makes its writes one after the other, which spoils a load
    that has to race with a fault. So each load is also tried alone.
    """

    def is_uncited(step: Step) -> bool:
        return isinstance(step, OperationStep) and step.group not in cited

    # A fault point was set just before its call, which a fill may make at any time.
    points = [step for step in run.injections if kind_of(step.external) is DISK_POINT]
    others = [step for step in run.steps if not (step in points or isinstance(step, WaitStep))]
    sequences = ([*steps] for is_load, steps in groupby(others, is_uncited) if is_load)
    # A fill costs much more than a few operations do, and tells the reader less.
    loads = [steps for steps in sequences if len(steps) > MAX_SPELLED_WRITES]
    served = [step for step in run.operations if step.call.status == OK]
    writes = [step for step in served if not is_read_only(step.operation.name)]
    if not writes:
        return

    def make_fill_step(load: Sequence[Step]) -> InjectionStep:
        first = load[0]
        writer = min(writes, key=lambda write: abs(write.position - first.position))
        # A read may add an entry to the servers' logs too, so it counts as a write.
        fill = make_fill(server_of(writer.operation.client), len(load))
        place = first.seconds, first.position, f"load {first.position}", first.leader
        return InjectionStep(*place, fill, writes=len(load))

    def replace_loads(replaced: Sequence[Sequence[Step]]) -> StepList:
        """The time of each load stays as a wait, since the servers may have needed that too."""
        fills = {load[0].group: make_fill_step(load) for load in replaced}
        gone = {step.group for load in replaced for step in load} - fills.keys()
        head = run.steps[0]
        early_points = [
            replace(point, seconds=head.seconds, position=head.position, follows=None)
            for point in points
        ]
        rest = run.without([*gone]).steps
        kept = (fills.get(step.group, step) for step in rest if step not in points)
        return replace(run, steps=(*early_points, *kept))

    # Such a list still has all faults and as many writes, and so is likelier to fail than other edits.
    if sum(map(len, loads)) > MAX_PARTS:
        yield Edit("all loads", replace_loads(loads), doubt=-1)
    for load in loads:
        yield Edit(("load", load[0].position), replace_loads([load]), doubt=-0.5)


def list_filled_windows(run: StepList, cited: Collection[str], *, has_failed: bool = True) -> Edits:
    """Let a fill stand in for some or all of the writes that precede a window of a chain.

    A compaction may have to happen within the window. How many earlier writes that takes is unknown, so
    several numbers are tried.
    """
    if not run.follows_steps:
        return
    writes = [step for step in run.operations if not is_read_only(step.operation.name)]
    windows = list_windows(run, cited, may_end_early=False, has_failed=has_failed)
    for window in {window.name: window for window in windows}.values():
        head = window.steps.steps[0]
        earlier = [step for step in writes if step.position < head.position]
        if window.doubt or not earlier:  # Only the likeliest form of each window gets a fill.
            continue
        counts = [count for count in REACHES if 1 < count < len(earlier)]
        for number, count in enumerate([*counts, len(earlier)]):
            start = window.steps.start
            fill = make_fill(start.leader or server_of(earlier[-1].operation.client), count)
            group = f"load {head.position}"
            step = InjectionStep(start.seconds, head.position - 1, group, "", fill, writes=count)
            filled = replace(window.steps, steps=(step, *window.steps.steps))
            yield Edit(
                (window.name, count), filled, doubt=(MISSES_BEFORE_FILL + number / 2) / MAX_ROLLS
            )


def erase_copies(
    run: StepList, window: StepList, may_go_on: Callable[[StepList], bool], *, can_fill: bool
) -> Iterator[StepList]:
    """Let a window be followed by the loss of the last copies of a value that some servers still have.

    The whole run has lost them by chance. A restart clears what is only in a server's memory, and a server
    that is down during a fill may get its data from a snapshot. `may_go_on` says whether a list has still
    lost the value somewhere. If restarts bring it back, no fill is tried.
    """
    outages = {
        crash.external.nodes[0]: (crash, restart)
        for crash, restart in pairwise(run.injections)
        if kind_of(crash.external) is CRASH and crash.group == restart.group
    }
    if not outages:
        return
    yield (longer := _append(window, [(0.0, step) for pair in outages.values() for step in pair]))
    servers = [*outages] if can_fill and may_go_on(longer) else []
    writes = sum(not is_read_only(step.operation.name) for step in run.operations)
    seconds = run.longest_trigger_seconds
    # A fill may fail, or the snapshot may come from a server that has the value, so each gets a second turn.
    for server, other in pairwise([*servers, *servers, *servers[:1]]):
        crash, restart = outages[server]
        fill = InjectionStep(0.0, 0, crash.group, "", make_fill(other, writes), writes=writes)
        yield (longer := _append(window, [(0.0, crash), (seconds, fill), (seconds, restart)]))
        window = longer if may_go_on(longer) else window


def _append(run: StepList, injections: Sequence[tuple[float, InjectionStep]]) -> StepList:
    """Add injections, each so many seconds after the end of a list."""
    first = max(step.position for step in (*run.steps, run.end)) + 1
    added = []
    for position, (seconds, step) in enumerate(injections, first):
        # The list may have the same outage already, and each one must be removable by itself.
        group = f"{step.group} at {first}"
        external = replace(step.external, cue=None, group=step.external.group and group)
        place = run.end.seconds + seconds, position, group, ""
        added.append(InjectionStep(*place, external, writes=step.writes))
    end = Step(added[-1].seconds + SHORT_WAIT_SECONDS, first + len(added), "", "")
    return replace(run, steps=(*run.steps, *added), end=end)
