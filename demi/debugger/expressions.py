"""The values of expressions over a whole recorded run, without a change to the program.

What a trace shows of a node needs no program at all, and everything else is known as soon as
the run happens again; so one list of words asks for both.

An expression may change the program, and then the run is another one: whoever notices that asks `guilty`.
"""

from __future__ import annotations

import ast
from collections.abc import Callable, Iterator, Mapping, Sequence
from types import CodeType, FrameType
from typing import Any, NamedTuple

from demi.core.errors import UsageError, nearest
from demi.debugger.tracing import LineTracing
from demi.interpose.python.inspection import Inside, asleep
from demi.render.cells import brief
from demi.render.timeline import story_of
from demi.scheduler.execute import Subject
from demi.scheduler.replay import Replayed, replay
from demi.trace.model import Trace

VALUE_MAX = 60  # characters of a value
FIELD_MAX = 40
Field = tuple[str, str]
"""A node and a field of what it shows."""


class NewValue(NamedTuple):
    """A value changed.  step: 0 for the start.  field: where the word is one that the trace shows.

    stack: the functions that wrote it, innermost first, where that is known.
    """

    step: int
    word: str
    value: str
    event: str
    field: Field | None = None
    stack: tuple[str, ...] = ()


class LineReached(NamedTuple):
    """A step has reached a line.  values: of the expressions, at the line, before it runs."""

    step: int
    event: str
    values: Mapping[str, str]


def shown_fields(trace: Trace) -> dict[str, Field]:
    """`n1.term` -> the node and the field, for all that the trace shows."""
    shown: dict[str, Field] = {}
    states = trace.header.boot.get("state", {})
    for node, fields in (*states.items(), *((e.name.node, e.delta) for e in trace.entries)):
        if fields != {"up": False}:
            shown.update({f"{node}.{field}": (node, field) for field in fields})
    return shown


def compiled(word: str, where: str = "") -> CodeType:
    """An expression.  Raises UsageError for what is none."""
    try:
        return compile(word, word, "eval")
    except SyntaxError as error:
        raise UsageError(f"{word!r} is no expression: {error.msg}", where=where) from None


class Watching:
    """What is watched in a run.  words: names of fields that the trace shows, or expressions over nodes.

    expressions: those that need the program.  Raises UsageError for a word that can be neither.
    """

    def __init__(self, trace: Trace, words: Sequence[str], where: str = "") -> None:
        self._trace, self._words, self._where = trace, words, where
        self._shown = shown_fields(trace)
        self.expressions = {
            word: compiled(word, where) for word in words if word not in self._shown
        }
        for word in self.expressions:
            if not self._nodes_in(word):
                raise self._unknown(word, "")
        self._found: list[NewValue] = []
        self._last: dict[str, str] = {}
        self._errors: dict[str, str] = {}

    def _nodes_in(self, word: str) -> list[str]:
        names = {node.id for node in ast.walk(ast.parse(word)) if isinstance(node, ast.Name)}
        nodes = self._trace.header.nodes
        return list(nodes) if "nodes" in names else [node for node in nodes if node in names]

    def _unknown(self, word: str, error: str) -> UsageError:
        why = f", and it has no value: {error}" if error else ""
        return UsageError(
            f"the trace shows no {word!r}{why}",
            where=self._where,
            remedy=nearest(word, self._shown)
            + ("" if error else "; a variable of a program that is not Python needs --node"),
        )

    def run(self, subject: Subject, nodes: Inside, until: int | None = None) -> Replayed:
        """Replay the trace, and evaluate the expressions after each step."""
        self._found, self._last = [], {}

        def look(step: int) -> None:
            for word, code in self.expressions.items():
                value = self._value(subject, nodes, word, code)
                if value is not None and value != self._last.get(word):
                    event = self._trace.entries[step - 1].id if step else "start"
                    self._found.append(NewValue(step, word, value, event))
                    self._last[word] = value

        def first(step: int) -> None:
            if step == 1:
                look(0)

        return replay(subject, self._trace, until=until, before=first, after=look)

    def _value(self, subject: Subject, nodes: Inside, word: str, code: CodeType) -> str | None:
        names = {name: nodes.inside(at) for at, name in enumerate(subject.world.names)}
        own = self._nodes_in(word)
        down = [name for name in own if names[name] is None]
        if down:
            return f"{down[0]} is down" if word in self._last else None
        with nodes.looking(subject.world.names.index(own[0])):
            try:
                value = repr(eval(code, {**names, "nodes": names}))
            except Exception as error:
                self._errors[word] = f"{type(error).__name__}: {error}"
                return self._errors[word] if word in self._last else None
        return cut(value)

    def values(self, entries: Sequence[Any]) -> list[NewValue]:
        """All that changed, in order.  entries: what happened.  Raises UsageError for a word without one."""
        for word in self.expressions:
            if word not in self._last:
                raise self._unknown(word, self._errors.get(word, "its node is down"))
        found = [*self._found, *self._of_fields(entries)]
        return sorted(found, key=lambda one: (one.step, self._words.index(one.word)))

    def _of_fields(self, entries: Sequence[Any]) -> Iterator[NewValue]:
        wanted = {word: self._shown[word] for word in self._words if word in self._shown}
        if not wanted:
            return
        story = story_of(Trace(self._trace.header, tuple(entries)))
        for word, (node, field) in wanted.items():
            fields = story.seen(node, 0).fields
            if field in fields:
                yield NewValue(0, word, brief(fields[field], FIELD_MAX), "start", (node, field))
        for step, (entry, name, diff) in enumerate(story, 1):
            changed = {change.field for change in diff.changes}
            for word, (node, field) in wanted.items():
                if (field if node == name.node else f"{node} {field}") in changed:
                    value = brief(story.seen(node, step).fields[field], FIELD_MAX)
                    yield NewValue(step, word, value, entry.id, (node, field))

    def guilty(self, subject: Subject, nodes: Inside) -> str:
        """The expression that changes the program: with it alone, the run is another one; "" for none."""
        for word in self.expressions:
            if Watching(self._trace, [word]).run(subject, nodes).divergence is not None:
                return word
        return ""


def cut(text: str) -> str:
    """The beginning of a long value."""
    return text if len(text) <= VALUE_MAX else text[: VALUE_MAX - 1] + "…"


def reached(
    subject: Subject,
    trace: Trace,
    nodes: Inside,
    line: tuple[str, int],
    words: Sequence[str],
    tell: Callable[[LineReached], None],
) -> Replayed:
    """Replay a trace and tell each time that a line is reached, with the values of expressions there."""
    codes = {word: compiled(word) for word in words}
    now, names = 0, subject.world.names

    def at(frame: FrameType) -> None:
        entry = trace.entries[now - 1]
        node = entry.name.node if entry.name.node in names else names[0]
        values = {}
        with asleep():
            for word, code in codes.items():
                with nodes.looking(names.index(node)):
                    try:
                        values[word] = cut(repr(eval(code, frame.f_globals, frame.f_locals)))
                    except Exception as error:
                        values[word] = f"{type(error).__name__}: {error}"
            tell(LineReached(now, entry.id, values))

    tracing = LineTracing(*line, nodes.running, at)

    def before(step: int) -> None:
        nonlocal now
        now = step
        tracing.begin()

    try:
        return replay(subject, trace, before=before, after=lambda step: tracing.rest())
    finally:
        tracing.end()
