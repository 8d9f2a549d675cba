"""Define places, the holds that name them, and their form in a trace."""

from __future__ import annotations

import re
from typing import Any, NamedTuple

import msgspec

from demi.core.errors import TargetError
from demi.core.events import External, Kind
from demi.faults.sentences import HOLD

SYSTEM_CALL = "<system call>"
LOOPBACK = "<loopback>"
ENTRY = "<entry>"
"""These stand for the file in places that are not source lines."""
EVERY_VISIT = 0
MAX_REPEATS = 24
"""A hold with the visit `EVERY_VISIT` takes effect at the first `MAX_REPEATS` visits."""
_INSTALLED = re.compile(r".*/(?:site-packages|dist-packages|pkg/mod|lib(?:64)?/python3\.\d+t?)/")


class Place(NamedTuple):
    """Where a thread can be held.

    Attributes:
        file: Relative to the project or to the folder of installed packages.
        part: Distinguishes the pieces of machine code that a compiler has made of one line.
    """

    file: str = ""
    line: int = 0
    function: str = ""
    part: int = 0

    @property
    def is_line(self) -> bool:
        """Whether it is in source code."""
        return self.line > 0

    def __str__(self) -> str:
        if self.file == SYSTEM_CALL:
            return f"the return of {self.function}"
        if self.file == ENTRY:
            return self.function
        if self.file == LOOPBACK:
            return f"its arrival at {self.function}"
        return f"{self.file}:{self.line} in {self.function}" if self.file else "each line"


class Hold(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """Makes a thread wait before one visit of a place.

    Attributes:
        file: If it is empty, the thread waits before every place at which another one could run. If there
            is no thread either, this is a stall: it holds the first thread that enters `function` within
            `seconds` from now, until they are over.
        visit: Counts from 1: the visits of `thread`, or without one, those of all threads of a process.
        seconds: How long it waits. With 0 it waits until nothing else can run, and no time passes.
        rank: Among threads that may resume, the lowest rank does so first.
    """

    file: str = ""
    line: int = 0
    function: str = ""
    part: int = 0
    visit: int = 1
    thread: str = ""
    seconds: float = 0.0
    rank: int = 0

    @property
    def place(self) -> Place:
        """The place that it names."""
        return Place(self.file, self.line, self.function, self.part)

    @property
    def is_stall(self) -> bool:
        """Whether its place is the entry of a function, which needs no debug information."""
        return not (self.file or self.thread)

    def is_in_file(self, path: str) -> bool:
        """Return whether a path ends with its file, as a user has named that."""
        return f"/{path}".endswith(f"/{self.file.lstrip('/')}")

    def arguments(self) -> dict[str, Any]:
        """Return the arguments of the event that arms it."""
        arguments: dict[str, Any] = msgspec.to_builtins(self)
        return arguments

    def external(self, node: str, nth: int = 1) -> External:
        """Return the event that arms this hold on a node."""
        return External(Kind.INJECT, (node,), HOLD, self.arguments(), nth)


def parse_hold(external: External) -> Hold:
    """Return the hold that an event arms. Raises TargetError for invalid arguments."""
    remedy = 'as in {"file": "pool.go", "line": 23, "function": "pool.(*Pool).Get", "visit": 1}'
    try:
        hold = msgspec.convert(external.args, Hold)
    except msgspec.ValidationError as error:
        raise TargetError(f"invalid hold: {error}", where=external.id, remedy=remedy) from None
    has_place = not hold.is_stall or "function" in external.args
    if not (0 <= hold.seconds < 1e9 and hold.visit >= 0 and has_place):
        what = "a hold needs a file or a thread, and no number of it may be negative"
        raise TargetError(what, where=external.id, remedy=remedy)
    return hold


class Visit(NamedTuple):
    """A thread has reached a place.

    Attributes:
        thread: Its name, if its visits are counted apart from those of other threads.
        nth: The number of the visit in that count.
        overall: Its number among the visits of all threads of the process.
        who: What reports call the thread.
        path: The source file on this machine.
        is_contended: Another thread could run now.
        follows_switch: The last visit was another thread's.
        follows_clock: A clock has been read, or time has passed, since the last visit.
        synchronizes: The line is known to use a lock, a channel or an atomic instruction.
        is_own: The line is in the project, and not in an installed package.
        seconds: In a survey, the virtual time since the test began.
        since: If it is not 0, visits have been counted only from this time on.
    """

    place: Place
    thread: str
    nth: int
    overall: int
    who: str
    path: str = ""
    is_contended: bool = True
    follows_switch: bool = False
    follows_clock: bool = False
    synchronizes: bool = False
    is_own: bool = False
    seconds: float = 0.0
    since: float = 0.0

    def hold(self, seconds: float = 0.0, rank: int = 0) -> Hold:
        """Return the hold that takes effect at exactly this visit."""
        return Hold(*self.place, self.nth, self.thread, seconds, rank)

    def describe(self) -> str:
        """Return the place, with the number of the visit unless it is the first."""
        if self.since:
            return f"{self.place}, visit {self.nth} from {self.since:g} s on"
        return f"{self.place}" + (f", visit {self.nth}" if self.nth > 1 else "")


class TakenHold(NamedTuple):
    """A hold that has taken effect."""

    visit: Visit
    seconds: float
    rank: int

    @property
    def hold(self) -> Hold:
        """The hold that takes effect at this visit and no other."""
        return self.visit.hold(self.seconds, self.rank)

    def describe(self) -> str:
        """Say in a sentence who waits where, and how long."""
        length = f"for {format_delay(self.seconds)}" if self.seconds else "while the others run"
        return f"{self.visit.who} waits before {self.visit.describe()}, {length}"


def format_delay(seconds: float) -> str:
    """Format a delay as `30 ms` or `2 s`."""
    return f"{seconds * 1000:.6g} ms" if seconds < 1 else f"{seconds:.6g} s"


def portable_name(path: str, project: str) -> str:
    """Return a name for a source file that is the same in another checkout."""
    if installed := _INSTALLED.match(path):
        return path[installed.end() :]
    return path.removeprefix(f"{project}/")


def is_in_project(path: str, project: str) -> bool:
    """Return whether a source file is the project's own, and not that of an installed package."""
    return path.startswith(f"{project}/") and not _INSTALLED.match(path)
