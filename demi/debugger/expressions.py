"""Evaluate expressions at every step of a recorded run, without editing the program.

Observed fields are read from the trace, and other expressions are evaluated during a replay. If an
expression has side effects, the replay diverges, and `WatchSet.find_diverging_expression` finds it.
"""

from __future__ import annotations

import ast
from collections.abc import Callable, Iterator, Mapping, Sequence
from types import CodeType, FrameType
from typing import NamedTuple

from demi.core.errors import UsageError, nearest
from demi.debugger.tracing import LineTracing
from demi.interpose.python.inspection import Inside, asleep
from demi.render.cells import brief
from demi.render.timeline import story_of
from demi.scheduler.execute import Subject
from demi.scheduler.replay import Replayed, replay
from demi.trace.model import Entry, Trace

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


def compile_expression(word: str, where: str = "") -> CodeType:
    """Compile an expression. Raises UsageError for a syntax error."""
    try:
        return compile(word, word, "eval")
    except SyntaxError as error:
        raise UsageError(f"{word!r} is not an expression: {error.msg}", where=where) from None


class WatchSet:
    """The observed fields and expressions that are watched in a run.

    `expressions` holds those that need a replay. Raises UsageError for one that mentions no node.
    """

    def __init__(self, trace: Trace, words: Sequence[str], where: str = "") -> None:
        """Split `words` into fields that the trace records and expressions, which are compiled. Raise
        UsageError, located at `where`, for an expression that is invalid or names no node.
        """
        self._trace = trace
        self._words = words
        self._where = where
        self._shown = shown_fields(trace)
        self.expressions = {
            word: compile_expression(word, where) for word in words if word not in self._shown
        }
        for word in self.expressions:
            if not self._nodes_in(word):
                raise self._unknown_value_error(word, "")
        self._found: list[NewValue] = []
        self._last: dict[str, str] = {}
        self._errors: dict[str, str] = {}

    def _nodes_in(self, word: str) -> list[str]:
        """Return the nodes that an expression names, or all of them if it uses `nodes`."""
        names = {node.id for node in ast.walk(ast.parse(word)) if isinstance(node, ast.Name)}
        nodes = self._trace.header.nodes
        return list(nodes) if "nodes" in names else [node for node in nodes if node in names]

    def _unknown_value_error(self, word: str, error: str) -> UsageError:
        """Build the UsageError for a watched name that is neither a field of the trace nor has a value."""
        why = f", and it has no value: {error}" if error else ""
        return UsageError(
            f"the trace records no node or field called {word!r}{why}",
            where=self._where,
            remedy=nearest(word, self._shown)
            + ("" if error else "; a variable of a program that is not Python needs --node"),
        )

    def run(self, subject: Subject, nodes: Inside, until: int | None = None) -> Replayed:
        """Replay the trace, and evaluate the expressions after each step."""
        self._found = []
        self._last = {}

        def evaluate_all(step: int) -> None:
            """Evaluate each expression after a step, and record the values that have changed."""
            for word, code in self.expressions.items():
                value = self._evaluate(subject, nodes, word, code)
                if value is not None and value != self._last.get(word):
                    event = self._trace.entries[step - 1].id if step else "start"
                    self._found.append(NewValue(step, word, value, event))
                    self._last[word] = value

        def before_step(step: int) -> None:
            """Evaluate the expressions in the initial state, just before step 1."""
            if step == 1:
                evaluate_all(0)

        return replay(subject, self._trace, until=until, before=before_step, after=evaluate_all)

    def _evaluate(self, subject: Subject, nodes: Inside, word: str, code: CodeType) -> str | None:
        """Evaluate an expression on the running nodes, and return its shortened repr.

        If it fails or its node is down, return a text that says so, or None if it never had a value.
        """
        names = {name: nodes.inside(index) for index, name in enumerate(subject.world.names)}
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

    def values(self, entries: Sequence[Entry]) -> list[NewValue]:
        """Return all changes during the executed `entries`. Raise UsageError if an expression had no
        value.
        """
        for word in self.expressions:
            if word not in self._last:
                raise self._unknown_value_error(word, self._errors.get(word, "its node is down"))
        found = [*self._found, *self._field_changes(entries)]
        return sorted(found, key=lambda change: (change.step, self._words.index(change.word)))

    def _field_changes(self, entries: Sequence[Entry]) -> Iterator[NewValue]:
        """Yield the initial value and each change of the watched fields that the trace itself records."""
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

    def find_diverging_expression(self, subject: Subject, nodes: Inside) -> str:
        """Return the first expression that makes the replay diverge all by itself, or ""."""
        for word in self.expressions:
            if WatchSet(self._trace, [word]).run(subject, nodes).divergence is not None:
                return word
        return ""


def cut(text: str) -> str:
    """Shorten a long value to its beginning."""
    return text if len(text) <= VALUE_MAX else text[: VALUE_MAX - 1] + "…"


def watch_line(
    subject: Subject,
    trace: Trace,
    nodes: Inside,
    line: tuple[str, int],
    words: Sequence[str],
    tell: Callable[[LineReached], None],
) -> Replayed:
    """Replay a trace, and call `tell` with the values of some expressions at each visit to a line."""
    codes = {word: compile_expression(word) for word in words}
    now = 0
    names = subject.world.names

    def on_line(frame: FrameType) -> None:
        """Evaluate the expressions in the frame that has reached the line, and report their values."""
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

    tracing = LineTracing(*line, nodes.running, on_line)

    def before_step(step: int) -> None:
        """Note the number of the step that begins, and start tracing."""
        nonlocal now
        now = step
        tracing.begin()

    try:
        return replay(subject, trace, before=before_step, after=lambda step: tracing.rest())
    finally:
        tracing.end()
