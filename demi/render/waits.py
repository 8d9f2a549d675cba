"""Find the deciding step of a run that ends because nothing more can happen."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from demi.core.identity import TESTS_PREFIX
from demi.core.invariant import Diagnosis
from demi.core.locations import CANCELLED, DEADLOCKED, TIMED_OUT, WAITING
from demi.render.sites import (
    Site,
    deciding_at,
    function_name,
    is_of_program,
    other_line_of,
    short_place,
)
from demi.trace.deciding import DecidingStep
from demi.trace.locations import Location, locations_in
from demi.trace.model import Trace

WAITING_FRAMES = 2
"""A wait belongs to its innermost function and that one's caller, since the first may only be an event."""


def _located(sites: Sequence[Site], *kinds: str) -> list[tuple[Site, Location]]:
    located = ((site, site.location) for site in sites if site.location)
    return [(site, one) for site, one in located if one.kind in kinds and is_of_program(one)]


def _endless_waits(trace: Trace, sites: Sequence[Site]) -> list[Location]:
    """Return the waits that nothing can end, the most telling first.

    A loop that waits for work is alone and has a short stack, and is often on another node than the
    violation's.
    """
    assert trace.violation is not None
    detail = trace.violation.detail
    if detail.diagnosis is not Diagnosis.DEADLOCK:
        return []
    waits = [location for _, location in _located(sites, WAITING)]
    waits = [wait for wait in waits if wait.node in detail.nodes] or waits
    return sorted(waits, key=lambda wait: (-wait.count, -len(wait.frames)))


def _describe_wait(wait: Location) -> str:
    who = f"{wait.task} and {wait.count - 1} more wait" if wait.count > 1 else f"{wait.task} waits"
    return f"on {wait.node}, {who} for ever"


def _last_step_of(trace: Trace, node: str) -> int:
    steps = (step for step, entry in enumerate(trace, 1) if entry.name.node == node)
    return max(steps, default=len(trace))


def find_endless_wait(trace: Trace, sites: Sequence[Site]) -> DecidingStep | None:
    """A thread is part of a deadlock, or nothing can ever wake it."""
    for site, location in _located(sites, DEADLOCKED):
        what = f"on {location.node}, {site.what.partition(': ')[2]} from here on"
        return deciding_at(trace, _last_step_of(trace, location.node), "stopped", what, location)
    waits = _endless_waits(trace, sites)
    if not waits:
        return None
    wait = waits[0]
    function = function_name(wait.frames[0])
    what = _describe_wait(wait) + (f" in {function}" if function else "")
    return deciding_at(trace, _last_step_of(trace, wait.node), "waits", what, wait)


def find_failing_wait(trace: Trace) -> DecidingStep | None:
    """The violation itself names the line of a wait, as that of a test that hangs or leaks does.

    If a test's line only runs an event loop, the task with the deepest stack stands for it.
    """
    assert trace.violation is not None and trace.footer is not None
    waits = [one for one in locations_in(trace.footer.extra) if one.kind == WAITING and one.frames]
    for file, line, *_ in trace.violation.detail.sites[:1]:
        named = [
            one for one in waits if one.frames[0].line == line and file.endswith(one.frames[0].file)
        ]
        if not named and trace.header.target.startswith(TESTS_PREFIX):
            named = sorted(waits, key=lambda wait: -len(wait.frames))
        for wait in named:
            step = _last_step_of(trace, wait.node)
            found = deciding_at(trace, step, "waits", _describe_wait(wait), wait)
            return replace(found, is_exact=True)
    return None


def find_wait_after_cancellation(trace: Trace, sites: Sequence[Site]) -> DecidingStep | None:
    """A task was cancelled in a function in which another then waits for ever.

    If no cancellation has such a function, it may have been handled well, and the wait says more.
    """
    cancellations = [pair for pair in _located(sites, CANCELLED, TIMED_OUT) if pair[0].step]
    waits = _endless_waits(trace, sites)
    if not cancellations or not waits:
        return None
    for site, cancelled in reversed(cancellations):
        for wait in (wait for wait in waits if wait.node == cancelled.node):
            if (found := _blame_common_function(trace, site, cancelled, wait)) is not None:
                return found
    return find_endless_wait(trace, sites)


def _blame_common_function(
    trace: Trace, site: Site, cancelled: Location, wait: Location
) -> DecidingStep | None:
    """Return a cancellation at its innermost function that has a wait at another line."""
    for depth, frame in enumerate(cancelled.frames):
        if (waiting := other_line_of(frame, wait.frames[:WAITING_FRAMES])) is not None:
            verb = site.what.partition(": ")[2]
            what = f"on {cancelled.node}, {verb} in {function_name(frame)}"
            after = f"{_describe_wait(wait)} in the same function, at {short_place(waiting)}"
            after += f": {waiting.code}" if waiting.text else ""
            found = deciding_at(trace, site.step, "stopped", what, cancelled)
            return replace(found, helpers=depth, is_exact=True, sequel=(after,))
    return None
