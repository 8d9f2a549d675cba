"""Evaluate expressions at every step of a recorded run, without editing the program.

Observed fields are read from the trace, and other expressions are evaluated during a replay. If an
expression has side effects, the replay diverges, and `Watching.guilty` finds out which one it was.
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
"""The name of a node and one of its observed fields."""


class NewValue(NamedTuple):
    """A change of a watched value.

    Attributes:
        step: The step, or 0 for the start of the run.
        word: The expression.
        value: Its new value, formatted.
        event: The id of the step's event.
        field: The node and the field, if the expression names an observed field.
        stack: The functions that have written the value, innermost first, if they are known.
    """

    step: int
    word: str
    value: str
    event: str
    field: Field | None = None
    stack: tuple[str, ...] = ()


class LineReached(NamedTuple):
    """A visit to a watched line, with the values of the expressions before that line runs."""

    step: int
    event: str
    values: Mapping[str, str]


def shown_fields(trace: Trace) -> dict[str, Field]:
    """Map each observed field of a trace, written as `n1.term`, to its node and its name."""
    shown: dict[str, Field] = {}
    states = trace.header.boot.get("state", {})
    for node, fields in (*states.items(), *((e.name.node, e.delta) for e in trace.entries)):
        if fields != {"up": False}:
            shown.update({f"{node}.{field}": (node, field) for field in fields})
    return shown


def compiled(word: str, where: str = "") -> CodeType:
    """Compile an expression. Raises UsageError for a syntax error."""
    try:
        return compile(word, word, "eval")
    except SyntaxError as error:
        raise UsageError(f"{word!r} is not an expression: {error.msg}", where=where) from None


class Watching:
    """The observed fields and expressions that are watched in a run.

    `expressions` holds those that need a replay. Raises UsageError for one that mentions no node.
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
        """Return all changes during the executed `entries`. Raise UsageError if an expression had no
        value.
        """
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
            fields = story.node_state_after(node, 0).fields
            if field in fields:
                yield NewValue(0, word, brief(fields[field], FIELD_MAX), "start", (node, field))
        for step, (entry, name, diff) in enumerate(story, 1):
            changed = {change.field for change in diff.changes}
            for word, (node, field) in wanted.items():
                if (field if node == name.node else f"{node} {field}") in changed:
                    value = brief(story.node_state_after(node, step).fields[field], FIELD_MAX)
                    yield NewValue(step, word, value, entry.id, (node, field))

    def guilty(self, subject: Subject, nodes: Inside) -> str:
        """Return the first expression that makes the replay diverge all by itself, or ""."""
        for word in self.expressions:
            if Watching(self._trace, [word]).run(subject, nodes).divergence is not None:
                return word
        return ""


def cut(text: str) -> str:
    """Shorten a long value to its beginning."""
    return text if len(text) <= VALUE_MAX else text[: VALUE_MAX - 1] + "…"


def reached(
    subject: Subject,
    trace: Trace,
    nodes: Inside,
    line: tuple[str, int],
    words: Sequence[str],
    tell: Callable[[LineReached], None],
) -> Replayed:
    """Replay a trace, and call `tell` with the values of some expressions at each visit to a line."""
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
