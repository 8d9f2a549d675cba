"""List every write to a variable of a native program during a recorded run.

The run is replayed under a hardware watchpoint, so nothing has to be recorded beforehand. gdb supplies
the variable's address at the end of the run, formats its values, and gives the stacks. Bytes that the
kernel or demi write, as for `recv`, do not count as writes.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import NamedTuple

from demi.core.errors import UsageError
from demi.debugger.native import (
    ASKED_STEP,
    ASKED_WRITES,
    GET_SYMBOLS,
    WITHOUT_SYMBOLS,
    frames_of,
    run_gdb_commands,
)
from demi.debugger.visits import Visit
from demi.scheduler.execute import Subject
from demi.trace.model import Trace

FRAMES = 6
_BY_ADDRESS = re.compile(r"0x([0-9a-fA-F]+):([1248])")
_TYPES = {"1": "unsigned char", "2": "unsigned short", "4": "unsigned int", "8": "unsigned long"}
_STACK = "@demi stack"
WATCHED_MAX = 32  # bytes: four registers of eight
_TEXT = re.compile(r'^0x\w+ (?=")')  # the address of a text says nothing
_REFUSED = (
    "It is larger",
    "No symbol",
    "There is no member",
    "Attempt to take",
    "A syntax error",
    "Cannot access",
)


class VariableWrite(NamedTuple):
    """A write in a step, or the initial value for step 0. `stack` has `function (file:line)`, innermost
    first.
    """

    step: int
    value: str
    stack: tuple[str, ...]


def list_writes(subject: Subject, trace: Trace, node: str, variable: str) -> list[VariableWrite]:
    """Return the initial value of a variable, and each write to it.

    `variable` is a global variable or a field of one, or `0xADDRESS:SIZE`, which needs no symbols. Raises
    UsageError if the program has no such variable.
    """
    by_address = _BY_ADDRESS.fullmatch(variable)
    if by_address is not None:
        place = f"({_TYPES[by_address[2]]} *) 0x{by_address[1]}"
    elif "\n" in variable or not variable.strip():
        raise UsageError(
            f"{variable!r} is not the name of a variable",
            remedy="name a global variable or one of its fields, as in server.dirty",
        )
    else:
        place = f"&({variable})"
    script = f"""
set print frame-arguments none
set width 0
{"set language c" if by_address else ""}
set $demi_place = {place}
set language c
if sizeof(*$demi_place) > {WATCHED_MAX}
printf "\\nIt is larger than {WATCHED_MAX} bytes\\n"
quit
end
output *$demi_place
eval "monitor watched %lu %lu", (unsigned long) $demi_place, (unsigned long) sizeof(*$demi_place)
while 1
continue
monitor told
set print address on
output *$demi_place
printf "\\n{_STACK}\\n"
set print address off
backtrace {FRAMES}
end
"""
    text = run_gdb_commands(subject, trace, Visit(len(trace), node), script=script, end=True)
    if ASKED_WRITES not in text:
        raise _unresolved_variable_error(text, variable, node)
    return list(_parse_gdb_output(text))


def _parse_gdb_output(text: str) -> Iterator[VariableWrite]:
    """Parse gdb's output into the variable's initial value and its writes."""
    for nth, part in enumerate(text.split(ASKED_STEP)[1:]):
        number, _, rest = part.partition("\n")
        value, _, stack = rest.partition(_STACK)
        value = _TEXT.sub("", " ".join(value.split()))
        yield (
            VariableWrite(int(number), value, frames_of(stack))
            if nth
            else VariableWrite(0, value, ())
        )


def _unresolved_variable_error(text: str, variable: str, node: str) -> UsageError:
    """Return the error that explains why gdb could not resolve a variable."""
    lines = [line for line in text.splitlines() if line.startswith(_REFUSED)]
    if WITHOUT_SYMBOLS in text:
        return UsageError(
            f"the program of {node} {WITHOUT_SYMBOLS}, such as {variable!r}",
            remedy=f"{GET_SYMBOLS}; or name 0xADDRESS:SIZE",
        )
    why = lines[0].rstrip(".") if lines else text.strip().splitlines()[-1]
    return UsageError(
        f"{variable!r} cannot be watched in the program of {node}: {why}",
        remedy=f"name a global variable or a field of one, of at most {WATCHED_MAX} bytes; or use demi debug",
    )
