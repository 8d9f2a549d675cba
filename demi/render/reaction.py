"""Tell which code has reacted to the faults of a test, and choose the line of it at which views open."""

from __future__ import annotations

from collections.abc import Sequence

from demi.render.cells import clip
from demi.render.client_story import describe_message, disturbances
from demi.render.sites import Site, describe_frame, function_name, short_place
from demi.render.waits import find_failing_wait
from demi.trace.deciding import DecidingStep
from demi.trace.model import REACTION, Trace, stored_in_footer
from demi.trace.reaction import ReactingFunction, Reaction

NO_REACTION = "no line with an effect runs only because of the fault; its handling may be missing"
HEADING = "these lines run only because of the fault, in this order"
CODE_MAX = 48
"""A line is cut to this length if another follows it."""


def reaction_of(trace: Trace) -> Reaction | None:
    """Return the code that runs only because of a trace's faults, or None if that is not known."""
    return stored_in_footer(trace.footer, REACTION, Reaction)


def leading_function(reaction: Reaction) -> ReactingFunction | None:
    """Return the last function that changes state, since nothing repairs that, or else the last one."""
    return max(reversed(reaction.functions), key=lambda one: one.changes_state, default=None)


def describe_reaction(reaction: Reaction) -> str:
    """Return the sentence that introduces the functions of a reaction."""
    others = f" (and {reaction.omitted} more functions that do less)" if reaction.omitted else ""
    return f"{HEADING}{others}:" if reaction.functions else NO_REACTION


def describe_function(function: ReactingFunction) -> str:
    """Return `on_close (pool.py:12): self.size -= 1 | self.grow()`. It is not yet escaped."""
    line = function.line
    codes = [one.code.rstrip(";") for one in function.lines]
    codes[:-1] = [clip(code, CODE_MAX, "...") for code in codes[:-1]]
    place = f"{line.file.rpartition('/')[2]}:{line.line}"
    name = function_name(line)
    return f"{f'{name} ({place})' if name else place}: {' | '.join(codes)}"


def find_reacting_line(trace: Trace, sites: Sequence[Site]) -> DecidingStep | None:
    """A test hangs or fails an assertion after a fault, and so only shows the result of its handling."""
    assert trace.violation is not None
    detail = trace.violation.detail
    reaction = reaction_of(trace)
    function = leading_function(reaction) if reaction else None
    is_result = detail.is_hang or detail.is_assertion
    if function is None or not is_result or not (faults := disturbances(trace, detail.nodes)):
        return None
    requests = {site.step: site.statement for site in sites if site.statement}
    told = []
    for fault in faults:
        told.append(fault.sentence)
        if fault.request_step in requests:
            told[-1] += f", while the response to {requests[fault.request_step]} is awaited"
        elif fault.lost:
            told[-1] += f", while {describe_message(fault.lost)} is in flight"
    step = faults[-1].step
    return DecidingStep(
        step,
        trace.entries[step - 1].id,
        "reacts",
        f"{told[-1]}; the program reacts",
        detail.nodes[0],
        (function.line, *function.callers),
        prelude=tuple(
            f"step {one.step}: {text}" for one, text in zip(faults[:-1], told, strict=False)
        ),
        sequel=_describe_hang(trace) if detail.is_hang else (),
        is_exact=True,
    )


def _describe_hang(trace: Trace) -> tuple[str, ...]:
    """Return a sentence on the wait that nothing ends, with its stack."""
    wait = find_failing_wait(trace)
    if wait is None or not wait.frames:
        return ()
    first, *callers = wait.frames
    stack = "".join(f" < {short_place(frame)}" for frame in callers)
    return (f"{wait.what} at {describe_frame(first)}{stack}: {first.code}",)
