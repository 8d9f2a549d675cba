"""Turn the holds of a finding into sleeps, with which a maintainer can check it without demi."""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterator, Sequence
from itertools import islice
from typing import NamedTuple

from demi.flaky.insertion import can_insert_before, start_of_statement
from demi.flaky.outcomes import Ending, Outcome
from demi.flaky.runs import HoldSchedule, Run
from demi.interpose.processes.holds.model import (
    EVERY_VISIT,
    MAX_REPEATS,
    Hold,
    Place,
    TakenHold,
    Visit,
)
from demi.interpose.processes.holds.statements import statements_of

_SLEEP_SECONDS = 0.05, 0.005
"""The longer one outlasts what others do on a busy machine; the shorter one stays below short timeouts."""
_ATTEMPTS = 3


class Sleep(NamedTuple):
    """A statement to insert before a line of a file."""

    file: str
    line: int
    code: str


def find_sleeps(
    failure: Run, run: Callable[[HoldSchedule], Run], places: Collection[Place] = ()
) -> list[Sleep]:
    """Return sleeps that make the test fail in the same way in the simulation, or nothing if none do.

    If no statement can stand before a held line, the nearest of `places` in its function are tried.
    """
    if not failure.taken or not all(taken.visit.place.is_line for taken in failure.taken):
        return []
    # No sleep makes a test fail for a leak, or chooses its random numbers.
    if failure.outcome.ending is Ending.LEAK or failure.schedule.chance:
        return []
    choices = zip(*(_places_for(taken.visit, places) for taken in failure.taken), strict=False)
    for chosen in dict.fromkeys(choices):
        has_copies = any(_has_copies(place, places) for place in chosen)
        for holds in _candidates(failure, chosen, has_copies):
            tried = run(failure.schedule._replace(holds=holds, since=0.0))
            # A sleep in the source would also take effect at the visits that no hold reaches.
            if _is_same(tried.outcome, failure.outcome) and len(tried.taken) < MAX_REPEATS:
                return [*dict.fromkeys(map(_sleep_for, failure.taken, holds, chosen, strict=False))]
    return []


def _places_for(visit: Visit, places: Collection[Place]) -> list[Place]:
    """Return where a sleep may stand for a hold, for each attempt."""
    held = visit.place
    if visit.path.endswith((".py", ">")) or can_insert_before(visit.path, held):
        return [held] * _ATTEMPTS
    near = [one for one in places if (one.file, one.function) == (held.file, held.function)]
    near.sort(key=lambda one: (abs(one.line - held.line), -one.line, one.part))
    return [*islice((one for one in near if can_insert_before(visit.path, one)), _ATTEMPTS)]


def _has_copies(place: Place, places: Collection[Place]) -> bool:
    """Return whether a line also runs as other machine code, since it is inlined or generic."""
    others = [one for one in places if one[:2] == place[:2] and one != place]
    return any(one.function != place.function or "[" in one.function for one in others)


def _is_same(one: Outcome, other: Outcome) -> bool:
    """Return whether two runs fail at one place and for one reason. Addresses and times may differ."""
    first, second = (re.sub(r"0x[0-9a-f]+|\d+\.\d+", "", each.message) for each in (one, other))
    return one.key == other.key and (first == second or one.ending is Ending.HANG)


def _candidates(
    failure: Run, places: Sequence[Place], has_copies: bool
) -> Iterator[tuple[Hold, ...]]:
    """Yield holds that act like sleeps: of any thread, at every visit or else at a counted one."""
    # Held threads resume in the order of their ranks, and sleeping ones in that of their sleeps.
    order = sorted(range(len(failure.taken)), key=lambda index: failure.taken[index].rank)
    # A counter in the source starts with the program, and anew in each process.
    # It also counts the visits of all copies of its line, whereas a hold counts those of one.
    can_count = not has_copies and not any(
        taken.visit.since or taken.visit.who.startswith("process ") for taken in failure.taken
    )
    for seconds in _SLEEP_SECONDS:
        for is_counted in (False, True) if can_count else (False,):
            yield tuple(
                Hold(
                    *start_of_statement(taken.visit.path, places[index]),
                    visit=taken.visit.overall if is_counted else EVERY_VISIT,
                    seconds=round(taken.seconds + seconds * (1 + order.index(index)), 6),
                )
                for index, taken in enumerate(failure.taken)
            )


def _sleep_for(taken: TakenHold, hold: Hold, place: Place) -> Sleep:
    """Write a hold as a statement in the language of its file."""
    path = taken.visit.path
    line = place.line
    nth = hold.visit
    counter = f"visits{line}_{nth}"
    milliseconds = round(hold.seconds * 1000)
    if path.endswith(".go"):
        code = f"time.Sleep({milliseconds} * time.Millisecond)"
        if nth:
            code = f"if atomic.AddInt32(&{counter}, 1) == {nth} {{ {code} }} // var {counter} int32"
    elif path.endswith(".rs"):
        code = f"std::thread::sleep(std::time::Duration::from_millis({milliseconds}));"
        if nth:
            code = (
                "{ use std::sync::atomic::*; static N: AtomicU32 = AtomicU32::new(1);"
                f" if N.fetch_add(1, Ordering::SeqCst) == {nth} {{ {code} }} }}"
            )
    elif path.endswith((".py", ">")):
        code = f'__import__("time").sleep({hold.seconds:g})'
        if nth:
            count = f'globals().setdefault("{counter}", __import__("itertools").count(1))'
            code = f"next({count}) == {nth} and {code}"
        if hold.function.endswith("<lambda>"):
            code = f"{code} or ...  # at the start of the lambda's body"
        elif statement := (statements_of(path) or {}).get(line):
            line = statement.first_line
    else:
        code = f"usleep({milliseconds * 1000});"
        if nth:
            code = f"{{ static int n; if (__sync_add_and_fetch(&n, 1) == {nth}) {code} }}"
    return Sleep(hold.file, line, code)
