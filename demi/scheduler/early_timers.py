"""Does a run need a timer that ends before a message on its way arrives?

With `free` timers any timeout may come first, however long it is.  What is found so may need a network that
is slower than any timeout of the program, and whoever reads it has to know.  So the run is taken again where
timers wait for messages as usual, and the first timer that may not fire there is what it depends on.
"""

from __future__ import annotations

from demi.core.events import Event, External, Kind
from demi.core.world import World, due_of, now_of
from demi.scheduler.execute import Scripted, Subject, execute
from demi.scheduler.replay import replay
from demi.trace.model import Trace


def describe_timer_assumption(subject: Subject, trace: Trace, usual: Subject) -> str:
    """`client.timeout of client (1 s) ends before server > client yes arrives`; "" where the run needs none.

    subject: with the timers of the trace.  usual: with those of the target.
    """
    choices = replay(subject, trace).choices
    taken = Scripted(choices)
    execute(usual, taken, trace.header.seed)
    if not taken.left:
        return ""
    event = choices[len(choices) - taken.left]
    if isinstance(event, External) or event[0] != Kind.TIMER:
        return ""  # it is another run already, for a reason that nothing shows
    return _ends_early(usual.world, event)


def _ends_early(world: World, event: Event) -> str:
    messages = [one for one in world.enabled() if one[0] == Kind.DELIVER]
    left = due_of(world, event) - now_of(world)
    if not messages or left <= 0:
        return ""
    first = next((one for one in messages if one[1] == event[1]), messages[0])
    way = f"{world.names[first[2]]} > {world.names[first[1]]} {world.label(first)}"
    return (
        f"{world.label(event)} of {world.names[event[1]]} ({left:.3g} s) ends before {way} arrives"
    )
