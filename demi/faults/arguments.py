"""Read the arguments of faults. A function raises TargetError for an argument that is invalid."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from demi.core.connection_effects import Effect
from demi.core.errors import TargetError
from demi.core.events import ASSUMED, External
from demi.core.signal_names import parse_signal
from demi.core.world import (
    AT_PLACE,
    COLLECT,
    FAIL,
    FUNCTION,
    READ,
    SAME_TURN,
    SECONDS,
    TURNS,
    VISIT,
    WORKERS,
)
from demi.faults import kinds
from demi.faults.recognize import kind_of

DAMAGES = "truncate", "flip", "remove"
"""What `damage_file` can do to a file."""
TURNS_MAX = 100_000  # of one event, after which it may be interrupted
_DEFAULT_SECONDS = {
    kinds.PAUSE: 0.0,
    kinds.SKEW: 3600.0,
    kinds.SLOW_BODY: 10.0,
    kinds.STALE_DNS: 60.0,
}


def arguments_of(external: External) -> Mapping[str, Any]:
    """Return the named arguments of an event."""
    return external.args if isinstance(external.args, dict) else {}


def seconds_of(fault: External) -> float:
    """Return the argument `seconds`, or the default of the fault's kind."""
    kind = kind_of(fault)
    assert kind is not None
    given = arguments_of(fault).get(SECONDS, _DEFAULT_SECONDS.get(kind, 1.0))
    is_number = isinstance(given, int | float) and not isinstance(given, bool)
    has_names = isinstance(fault.args or {}, dict)
    if not (is_number and has_names) or (kind is kinds.PAUSE and given < 0):
        raise TargetError(f"{fault.label} needs a number of seconds", where=fault.id)
    return float(given)


def duration_of(external: External) -> float | None:
    """Return the seconds after which an event's effect ends by itself, or None if it states none."""
    kind = kind_of(external)
    seconds = arguments_of(external).get(SECONDS)
    is_timed = kind is not None and kind.is_timed
    return seconds if is_timed and isinstance(seconds, int | float) else None


def is_assumed(external: External) -> bool:
    """Return whether an event is a fault that the user has not asked for."""
    return kind_of(external) is not None and ASSUMED in arguments_of(external)


def shifts_monotonic_clock(skew: External) -> bool:
    """Return whether a skew is one of the clock of timers, rather than of the wall clock."""
    return arguments_of(skew).get("clock") == "monotonic"


def status_of(fault: External) -> int:
    """Return the HTTP status that a response gets."""
    given = arguments_of(fault).get("status", 500)
    if type(given) is not int or not 200 <= given <= 599:
        raise TargetError(
            f"{fault.label} needs {{'status': a number from 200 to 599}}", where=fault.id
        )
    return given


def damage_of(fault: External) -> tuple[str, int]:
    """Return one of `DAMAGES`, and the number that selects the file and the place in it."""
    how = arguments_of(fault).get("how")
    choice = arguments_of(fault).get("choice", 0)
    if how not in DAMAGES or type(choice) is not int or choice < 0:
        remedy = 'as in demi.damage_file("n1", "truncate", choice=7)'
        raise TargetError("invalid arguments", where=fault.id, remedy=remedy)
    return str(how), choice


def grace_of(terminate: External, own_seconds: float | None = None) -> float:
    """Return the seconds that a program has to shut down: the fault's, its server's own, or the default."""
    if own_seconds is not None and kinds.GRACE not in arguments_of(terminate):
        return own_seconds
    given = arguments_of(terminate).get(kinds.GRACE, kinds.GRACE_SECONDS)
    if type(given) not in (int, float) or not 0 < given <= 1e9:
        raise TargetError("the grace period must be a positive number", where=terminate.id)
    return float(given)


def signal_of(fault: External) -> int:
    """Return the number of the signal that an event sends."""
    if not (number := parse_signal(arguments_of(fault).get(kinds.SIGNAL))):
        remedy = 'as in demi.send_signal("n1", "SIGHUP")'
        raise TargetError("the event names no signal", where=fault.id, remedy=remedy)
    return number


def quick_syncs_of(slow_disk: External) -> int:
    """Return how many syncs return before those of a slow disk hang."""
    given = arguments_of(slow_disk).get(kinds.AFTER, 0)
    if type(given) is not int or given < 0:
        remedy = 'as in demi.slow_disk("n1", after=2)'
        raise TargetError("`after` must be a number of syncs", where=slow_disk.id, remedy=remedy)
    return given


def make_slow_disk(node: str, quick_syncs: int) -> External:
    """Return the event that lets so many syncs of a node return, and then none."""
    return kinds.SLOW_DISK.at(node, args={kinds.AFTER: quick_syncs} if quick_syncs else None)


def action_of(external: External) -> str:
    """Return the name of the administrative action that an event begins, or "" for any other event."""
    is_action = kind_of(external) is kinds.ADMIN
    return str(arguments_of(external).get(kinds.ACTION, "")) if is_action else ""


def declared_name(fault: External) -> str:
    """Return the name under which a target asks for a fault."""
    kind = kind_of(fault)
    assert kind is not None
    if kind is kinds.CONNECTION_FAULT and (effect := effect_of(fault)) is not None:
        kind = kinds.CRASH if effect.stops_server else kinds.CUT
    return kind.declared_name


def effect_of(connection_fault: External) -> Effect | None:
    """Return what happens to a client's connections, or None if this release does not know it."""
    given = arguments_of(connection_fault).get("effect")
    return Effect(given) if given in tuple(Effect) else None


# ---- the kinds with the label `interrupt`


def turns_of(interrupt: External) -> int:
    """Return after how many turns, statements or system calls a node is preempted."""
    return _count(interrupt, TURNS)


def skipped_workers(interrupt: External) -> int:
    """Return how many workers of a server the next connection passes over."""
    return _count(interrupt, WORKERS)


def breakpoint_of(interrupt: External) -> tuple[str, int]:
    """Return the place of a breakpoint, and at which visit it is hit."""
    return interrupt.args[AT_PLACE], _count(interrupt, VISIT)


def takes_input_in_same_turn(interrupt: External) -> bool:
    """Return whether an input follows the timer that begins the preempted step."""
    return arguments_of(interrupt).get(SAME_TURN) is True


def fails_on_lost_error(collection: External) -> bool:
    """Return whether an unhandled error that a garbage collection reveals ends the program."""
    return bool(collection.args[COLLECT] == FAIL)


def bytes_read(short_read: External) -> int:
    """Return how much of its next message a service reads at first."""
    size = short_read.args[READ]
    if type(size) is not int:
        raise _invalid(short_read, READ, "a whole number")
    return size


def is_open_stall(external: External) -> bool:
    """Return whether an event is a stall whose function has not been chosen yet."""
    return kind_of(external) is kinds.STALL and external.args[FUNCTION] == ""


def aim_stall(stall: External, function: str, seconds: float) -> External:
    """Return a stall at the entry of this function."""
    return replace(stall, args={FUNCTION: function, SECONDS: seconds}, drawn=None)


def check_interrupt(interrupt: External) -> None:
    """Raise TargetError if an argument has the wrong type."""
    given = arguments_of(interrupt)
    for name in TURNS, VISIT, WORKERS:
        _count(interrupt, name)
    for name in AT_PLACE, FUNCTION:
        if not isinstance(given.get(name, ""), str):
            raise _invalid(interrupt, name, "a string")
    if SECONDS in given or FUNCTION in given:
        seconds: Any = given.get(SECONDS)
        if type(seconds) not in (int, float) or not 0 <= seconds < 1e9:
            raise _invalid(interrupt, SECONDS, "a number")


def _count(interrupt: External, name: str) -> int:
    given = arguments_of(interrupt).get(name, 1)
    if type(given) is not int or not 0 < given <= TURNS_MAX:
        raise _invalid(interrupt, name, f"a number from 1 to {TURNS_MAX}")
    return given


def _invalid(interrupt: External, name: str, wanted: str) -> TargetError:
    what = f"the argument {name!r} of an interrupt must be {wanted}"
    return TargetError(what, where=interrupt.id)
