"""Stop a recorded request in a debugger, just before it sends the statement of a step."""

from __future__ import annotations

from demi.databases.model import SceneError
from demi.databases.statements import TRANSACTION_ENDS
from demi.scheduler.execute import Subject
from demi.scheduler.replay import Replayed, replay
from demi.trace.model import Trace
from demi.webapp.scenes.capture.gate import DEBUGGER_QUIT
from demi.webapp.scenes.execution import Breakpoint
from demi.webapp.scenes.world import SceneWorld


def step_to_debug(trace: Trace, node: str) -> int:
    """Return the last step that is not a COMMIT, of one request or of either."""
    steps = [
        step
        for step, entry in enumerate(trace.entries, 1)
        if entry.name.label not in TRANSACTION_ENDS and node in ("", *entry.name.nodes)
    ]
    return steps[-1] if steps else len(trace)


def debug_request(
    subject: Subject, trace: Trace, step: int, terminal: tuple[int, int], commands: list[str] | None
) -> Replayed | None:
    """Replay a trace with pdb in the request of one step. Return None if the user quits.

    The other request continues in the recorded order whenever the debugged one sends a statement.
    """
    world = subject.world
    assert isinstance(world, SceneWorld)
    rehearsal = replay(subject, trace, until=step)
    event = rehearsal.choices[-1] if rehearsal.divergence is None else None
    if not isinstance(event, tuple):
        return rehearsal
    world.breakpoint = Breakpoint(*world.call_of(event), terminal, commands)
    try:
        return replay(subject, trace)
    except SceneError as error:
        if error.reason != DEBUGGER_QUIT:
            raise
        return None
    finally:
        world.breakpoint = None
