"""Define what the user asks about some lines, and what a replay collects as the answer."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from enum import StrEnum
from typing import Any, NamedTuple
from zlib import crc32

from demi.core.errors import UsageError
from demi.interpose.processes.kernel.process import Thread

MAX_VISITS = 200_000
MAX_EVALUATIONS = 20_000
"""The default limits without and with expressions."""
MAX_LINES = 2_000
VALUE_CHARACTERS = 300
UNKNOWN_WRITER = "an unknown place"
_PLACE = re.compile(r"([^\s:'\"]+):(?:(\d{1,7})(?:-(\d{1,7}))?|([A-Za-z_(][\w.:()*~]*))", re.ASCII)


class Place(NamedTuple):
    """The lines from `first` to `last` of a source file, or else those of one of its functions."""

    file: str
    first: int = 0
    last: int = 0
    function: str = ""

    @classmethod
    def parse(cls, text: str) -> Place:
        """Parse the value of `--line`. Raises UsageError."""
        found = _PLACE.fullmatch(text)
        if found is None:
            remedy = "write it as raft.go:120, raft.go:120-140 or raft.go:FUNCTION"
            raise UsageError(f"{text!r} names no lines of a file", where="--line", remedy=remedy)
        file = found[1].removeprefix("./")
        if found[4]:
            return cls(file, function=found[4])
        first = int(found[2])
        last = int(found[3] or found[2])
        if not 0 < first <= last < first + MAX_LINES:
            remedy = f"count from 1, name the lower line first, and take at most {MAX_LINES} lines"
            raise UsageError(f"{text!r} is no range of lines", where="--line", remedy=remedy)
        return cls(file, first, last)

    def __str__(self) -> str:
        if self.function or self.is_one_line:
            return f"{self.file}:{self.function or self.first}"
        return f"{self.file}:{self.first}-{self.last}"

    @property
    def is_one_line(self) -> bool:
        return not self.function and self.first == self.last

    def is_in(self, path: str) -> bool:
        """Return whether a path ends in the name of the file."""
        return f"/{path}".endswith(f"/{self.file.lstrip('/')}")

    def without_code(self, lines: Iterable[int]) -> UsageError:
        """Return the error for a place without code, in a file that has code at `lines`."""
        close = min(sorted(lines), key=lambda line: abs(line - self.first), default=0)
        if self.function:
            remedy = "check its name; if the compiler has inlined it everywhere, name its lines"
            return UsageError(f"{self.file} has no function {self.function}", remedy=remedy)
        return UsageError(f"{self} has no code", remedy=f"the nearest line with code is {close}")

    def ambiguous(self, paths: Collection[str]) -> UsageError:
        """Return the error for a name that several files have."""
        return UsageError(
            f"{self.file} names several files: {', '.join(sorted(paths))}",
            remedy="write more of its path",
        )


class Question(NamedTuple):
    """What to print.

    Attributes:
        condition: Only visits at which this is true count.
        follows_writes: The place only serves to find the one expression, whose changes are printed.
        nodes: Where to watch; by default on all but demi's own client.
        first_step: The first step of the trace whose visits count. The start of the nodes is step 0.
        limit: After so many stops the replay ends; 0 stands for the default.
    """

    place: Place
    expressions: Sequence[str] = ()
    condition: str = ""
    follows_writes: bool = False
    nodes: Sequence[str] = ()
    first_step: int = 0
    last_step: int | None = None
    limit: int = 0

    @property
    def has_expressions(self) -> bool:
        return bool(self.expressions or self.condition)

    @property
    def texts(self) -> list[str]:
        """The condition, if there is one, and the expressions."""
        return [*filter(None, [self.condition]), *self.expressions]

    @property
    def max_stops(self) -> int:
        return self.limit or (MAX_EVALUATIONS if self.has_expressions else MAX_VISITS)


class Problem(StrEnum):
    """Why an expression has no value. The evaluators in gdb and in Python send these strings."""

    NONE = ""
    OPTIMIZED = "optimized"
    INVALID = "invalid"
    """It is wrong in this scope, whatever the state of the program."""
    CHANGES = "changes"
    """It would change the program."""
    FAILED = "failed"


class Value(NamedTuple):
    """A formatted value, or what is shown in its place.

    If gdb has omitted a part, `digest` stands for the whole value, or is "?" if even that is too long.
    """

    text: str
    problem: str = Problem.NONE
    digest: str = ""


class Hit(NamedTuple):
    """A visit of a line or, with a `stack`, a change of a field.

    `instance` tells apart the objects of one process whose field is followed, and counts from 1. `digests`
    tells apart the values that are shortened to the same text.
    """

    step: int
    seconds: float
    node: str
    thread: int
    line: int
    values: tuple[str, ...] = ()
    stack: tuple[str, ...] = ()
    instance: int = 1
    digests: tuple[object, ...] = ()


class LimitReached(Exception):
    """The programs have been stopped as often as the question allows."""


class HitLog:
    """Collects the hits of one replay.

    Attributes:
        step: The current step.
        stops: How often a program has been stopped, whether or not the condition held.
        code_lines: The lines of the place that have code.
        failures: How often each expression has had no value, by what was shown instead.
        remarks: What the answer leaves out.
    """

    def __init__(self, question: Question) -> None:
        self.question = question
        self.hits: list[Hit] = []
        self.step = self.stops = 0
        self.code_lines: set[int] = set()
        self.failures: Counter[tuple[str, Value]] = Counter()
        self.remarks: dict[str, None] = {}

    def count_stop(self) -> None:
        """Count a stop, and raise LimitReached if it is one too many."""
        if self.stops == self.question.max_stops:
            raise LimitReached
        self.stops += 1

    def accept(self, results: Sequence[Value]) -> Sequence[Value] | None:
        """Return the values of a visit, or None unless its condition holds. That comes first in `results`.

        Raises UsageError if an expression would change the program.
        """
        question = self.question
        for text, value in zip(question.texts, results, strict=False):
            if value.problem == Problem.CHANGES:
                raise would_change(text, value.text)
            if value.problem:
                self.failures[text, value] += 1
        if question.condition:
            condition, *results = results
            if condition.problem or not condition.text:
                return None
        return results

    def add(
        self,
        thread: Thread,
        line: int,
        values: Sequence[Value],
        stack: Sequence[str] = (),
        instance: int = 1,
    ) -> None:
        """Note a hit, unless it comes before the steps of the question."""
        if self.step >= self.question.first_step:
            node: Any = thread.process.host
            seconds = node.time.now / 1e9
            texts = tuple(map(_format, values))
            digests = tuple(map(self._digest, values))
            place = self.step, seconds, node.name, thread.number, line
            self.hits.append(Hit(*place, texts, (*stack,), instance, digests))

    def _digest(self, value: Value) -> object:
        if not value.digest and len(value.text) <= VALUE_CHARACTERS:
            return None
        if value.digest == "?":
            return self.stops
        return value.digest or crc32(value.text.encode(errors="replace"))

    def add_change(self, thread: Thread, value: Value, stack: Sequence[str], instance: int) -> None:
        """Note that a followed field has a new value. "" in the stack is a function that is not known."""
        callers = [caller or UNKNOWN_WRITER for caller in stack or [""]]
        if callers[0] == UNKNOWN_WRITER:
            remark = f"a change in {UNKNOWN_WRITER} has the time at which demi noticed it, and may be older"
            self.remarks[remark] = None
        self.add(thread, 0, [value], callers, instance)

    def note_unfollowed(self, followed: int) -> None:
        """Remark that a process has more objects with the field than can be followed."""
        text = f"only the first {followed} objects of each process are followed; choose others with --if"
        self.remarks[text] = None


def would_change(expression: str, reason: str) -> UsageError:
    """Return the error for an expression with a side effect."""
    return UsageError(
        f"{expression!r} could change the program: {reason}",
        remedy="only read variables and fields; demi debug can assign and call",
    )


def _format(value: Value) -> str:
    """Leave out the middle of a long value, since a log or a list mostly changes at its end."""
    if value.problem:
        return f"<{value.text}>"
    text = value.text
    half = VALUE_CHARACTERS // 2
    return text if len(text) <= VALUE_CHARACTERS else f"{text[:half]} ... {text[-half:]}"
