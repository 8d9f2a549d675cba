"""The passes of the minimizer, one subject a file; here, the order of what is left.

What is left of a random schedule jumps between nodes for no reason; a run with few context switches reads as
a story.  A swap of neighbours is kept when the swapped plan, matched by content alone, executes as it was
asked for, breaks the same invariant, and has fewer context switches.  Externals keep their order among
themselves.  n events cost at most 2n replays a round; only runs of at most `EVENTS_MAX` events are reordered.
"""

from typing import TYPE_CHECKING

if not TYPE_CHECKING:
    from demi.core.moved import forwarder

    __getattr__ = forwarder(__name__)
