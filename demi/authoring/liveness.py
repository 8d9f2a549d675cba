"""Check obligations: things that a system must eventually do."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, replace

from demi.authoring.properties import Judged
from demi.core.events import FIRST_EXTERNAL
from demi.core.invariant import (
    Detail,
    Duty,
    Memory,
    Moment,
    View,
)

DEADLOCK, LIVELOCK = "deadlock", "livelock"


def starved(states: Sequence[Iterable[Duty]], taken: Iterable[Duty]) -> set[Duty]:
    """What is due in all states of a loop and is never taken in it."""
    return set(states[0]).intersection(*states[1:]).difference(taken)


class Past:
    """The states of one run since something is owed.

    since: duty -> the position from which on it is due without a break.  taken: duty -> where it happened
    last.
    """

    __slots__ = ("first", "moments", "since", "taken")

    def __init__(self, moments: Iterable[Moment] = ()) -> None:
        self.moments: list[Moment] = []
        self.first: dict[bytes, int] = {}  # state -> where it came first
        self.since: dict[Duty, int] = {}
        self.taken: dict[Duty, int] = {}
        for moment in moments:
            self.add(moment)

    def add(self, now: Moment) -> None:
        here = len(self.moments)
        self.moments.append(now)
        self.first.setdefault(now.state, here)
        self.since = {duty: self.since.get(duty, here) for duty in now.due}
        self.taken[now.taken] = here

    def loop(self) -> int:
        """How many of the last steps can be repeated for ever in a fair run; 0 for none."""
        first, last = self.first[self.moments[-1].state], len(self.moments) - 1
        hungry = any(
            since <= first and self.taken.get(duty, 0) <= first
            for duty, since in self.since.items()
        )
        return 0 if hungry else last - first


class Owed:
    """The first `length` states of a `Past`: the memory of an obligation.

    Steps are added to the `Past` in place, so a step costs no more the longer the run is; who goes on from an
    earlier point, as a search does, gets a `Past` of its own.
    """

    __slots__ = ("_length", "_past")

    def __init__(self, past: Past, length: int) -> None:
        self._past, self._length = past, length

    def then(self, now: Moment) -> tuple[Owed, int]:
        """With one state more, and the loop that it closes; see `Past.loop`."""
        past = self._past
        if len(past.moments) > self._length:
            past = Past(past.moments[: self._length])
        past.add(now)
        return Owed(past, self._length + 1), past.loop()

    def snapshot(self) -> tuple[Moment, ...]:
        """What tells two memories apart."""
        return tuple(self._past.moments[: self._length])

    def __repr__(self) -> str:
        return repr(self.snapshot())


@dataclass(frozen=True, slots=True)
class Obligation(Judged):
    """Whenever `premise` is true (None: always), `judge` comes to say nothing, then or later.

    loops: watch for loops in the run; a search over states finds them in another way.
    The memory is None while nothing is owed, and otherwise the states since then.
    """

    premise: Callable[[View], bool] | None = None
    loops: bool = True
    local: bool = False

    def start(self) -> Memory:
        return None

    def check(self, view: View, memory: Memory) -> tuple[Memory, Detail | None]:
        view.ask_every_step()
        if memory is None and self.premise is not None and not self.premise(view):
            return None, None
        owed = self.judge.outstanding(view)
        if owed is None:
            return None, None
        if view.quiescent():
            moment = view.moment(whole=False)
            if moment is None or not moment.due:
                owed = self.judge.located(owed, view) or owed
                return memory, _never(owed, DEADLOCK, "nothing more can happen")
        now = view.moment() if self.loops else None
        if now is None:
            return (), None
        outside = now.taken[0] >= FIRST_EXTERNAL  # need not come again, so no loop leads through it
        past = memory if isinstance(memory, Owed) and not outside else Owed(Past(), 0)
        past, steps = past.then(now)
        if steps:
            why = f"a fair run can repeat the last {steps} steps for ever"
            owed = self.judge.located(owed, view) or owed
            return memory, replace(_never(owed, LIVELOCK, why), loop=steps)
        return past, None


def _never(owed: Detail, how: str, why: str) -> Detail:
    return replace(owed, text=f"{owed.text}; {why}", key=f"{owed.key}/{how}".strip("/"))
