"""Define what the trace of a test stores about the code that reacts to its faults."""

from __future__ import annotations

import msgspec

from demi.trace.locations import SourceLine


class ReactingFunction(msgspec.Struct, frozen=True, omit_defaults=True):
    """A function with lines that run only because of a fault.

    Attributes:
        line: The one of them that is most likely to matter.
        lines: The most telling ones, with that one, in their order.
        callers: The stack below the function when it reached `line`, innermost first, if that is known.
        changes_state: Whether `line` assigns to a variable that outlasts the call.
    """

    line: SourceLine
    lines: tuple[SourceLine, ...] = ()
    callers: tuple[SourceLine, ...] = ()
    changes_state: bool = False


class Reaction(msgspec.Struct, frozen=True, omit_defaults=True):
    """The code that a failing run executes, and the same run without its faults does not.

    Attributes:
        functions: In the order in which they ran.
        omitted: The number of further such functions, which do less.
    """

    functions: tuple[ReactingFunction, ...] = ()
    omitted: int = 0
