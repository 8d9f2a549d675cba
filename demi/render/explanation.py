"""The one description of a finding: its grade, headline, story and facts, and the stacks of its steps.

The terminal's report, `view --plain`, the viewer, the page, the ticket and `--json` only lay it out. To say
more in all of them, add a `Fact` to `Explanation.facts`. No text is escaped yet.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from functools import cached_property
from itertools import groupby, islice
from typing import Any, NamedTuple

from demi.core.events import REST
from demi.core.invariant import Severity, Violation
from demi.core.locations import (
    CHANGES,
    RAISED,
    READS,
    RUNS,
    SENT,
    UNREACHED,
    UNUSUAL,
    WAITING,
)
from demi.render.cause import Cause, find_sites_and_step, racing_statements
from demi.render.cause_facts import list_cause
from demi.render.cells import brief
from demi.render.clusters.chart.model import Chart, chart_of, name_position
from demi.render.clusters.chart.story import Rank, shorten_story, tell_story
from demi.render.clusters.copy_facts import list_copy_facts
from demi.render.facts import (
    Fact,
    Form,
    Priority,
    list_advice,
    list_condition,
    list_fault_point,
    list_remarks,
    list_table,
    with_priority,
)
from demi.render.headline import (
    describe_lead,
    describe_needs,
    is_minimized,
    state_outcome,
    state_violation,
)
from demi.render.network import describe_inputs, topology_of
from demi.render.network_picture import describe_way
from demi.render.node_histories import describe_node_history, nodes_to_explain
from demi.render.origin import is_race_of_tests
from demi.render.reaction import describe_function, describe_reaction, reaction_of
from demi.render.sites import (
    Site,
    bare_place,
    location_of,
    statement_steps,
)
from demi.render.timeline import Story, story_of
from demi.trace.clusters.copies import copies_of
from demi.trace.clusters.sequence import sequence_of
from demi.trace.locations import (
    LOCATIONS,
    Location,
    SourceLine,
    failed_connections,
    locations_in,
    own_line,
)
from demi.trace.message_names import message_name
from demi.trace.model import COPIES, Entry, Trace, as_stored, original_text

INPUTS_MAX = 12
REPEATS_LISTED = 3
STORY_ROWS_MAX = 40
STORY_STEPS_MAX = 100_000
"""The states of a longer run take too long to compute for a story."""
STACKS_MAX = 6
DECIDING_STACK = "the deciding step"
REACTING_STACK = "runs only because of the fault"
UNUSUAL_STACK = "does not run in a healthy cluster"
NO_BLAME = "This code takes part, but may not be at fault."


class Stack(NamedTuple):
    """Some frames, innermost first, with what happens in them. `line` is the one to show first."""

    what: str
    frames: Sequence[SourceLine]
    line: SourceLine | None


class Sentence(NamedTuple):
    """A row of a run's story. In that of a cluster, `step` is the event that it is about."""

    lines: Sequence[str]
    step: int = 0
    time: str = ""
    is_failure: bool = False
    priority: Priority = Priority.ESSENTIAL


class Explanation:
    """What a trace says about its violation. The trace may be without its steps if it is very long."""

    def __init__(
        self,
        trace: Trace,
        recorded: Trace | None = None,
        *,
        violation: Violation | None = None,
        condition: str = "",
        original: Trace | None = None,
        is_minimal: bool = True,
        states: Story[Any] | None = None,
    ) -> None:
        """Describe a trace.

        Args:
            trace: The steps that views show.
            recorded: The run itself, if `trace` only shows the lines of its threads.
            violation: The violation to describe, if a replay or a race has given another than the trace's.
            condition: An assumption that the violation needs, and that the trace does not state.
            original: The run from which the trace was minimized.
            is_minimal: False if the minimizer has not finished.
            states: The states of the nodes, if the caller computes them anyway.
        """
        self.trace = trace
        self._recorded = recorded or trace
        self.shows_threads = self._recorded is not trace
        self.violation = violation or self._recorded.violation
        self._is_own = self.violation == self._recorded.violation
        self.condition = (self.violation and self.violation.detail.condition) or condition
        self._original = original
        self._is_minimal = is_minimal
        self._states = states
        self._story: list[Sentence] | None = None
        # Another kind of violation has another cause.
        self.has_cause = self._is_own or _is_same_kind(self.violation, trace.violation)
        self.cause = find_sites_and_step(trace) if self.has_cause else Cause(None, ())
        self.deciding = self.cause.deciding
        self.chart = chart_of(trace) if self._is_own else None
        self.unit = name_position(self.chart)
        self.topology = topology_of(trace)
        self._reaction = reaction_of(trace)
        self._code: dict[int, list[Location]] = {}
        self._code_limits: Sequence[str] = ()
        if (sequence := sequence_of(trace)) is not None:
            self._code = {row.step: [*row.code] for row in sequence.rows if row.code}
            self._code_limits = sequence.code_limits
            for lead in (*sequence.waits, *sequence.leads):
                self._code.setdefault(lead.step, []).append(lead.location)
        for place in (place for copies in copies_of(trace) for place in copies.places):
            stacks = place.stack, *((function.first,) for function in place.functions)
            code = [Location(place.what, place.node, "", stack) for stack in stacks if stack]
            self._code.setdefault(place.step, [])[:0] = code

    @cached_property
    def _statements(self) -> dict[int, Site]:
        return statement_steps(self.trace, racing_statements(self.trace))

    @cached_property
    def story_length(self) -> int:
        """The number of the last step of a cluster's numbered story, or 0."""
        return max(event.number for event in tell_story(self.chart)) if self.chart else 0

    @cached_property
    def failed_steps(self) -> list[int]:
        """The steps in which a connection has failed."""
        return [step for step, entry in enumerate(self.trace, 1) if failed_connections(entry.extra)]

    @property
    def has_source(self) -> bool:
        """Whether any step may have a source line."""
        has_frames = bool(self.deciding and self.deciding.frames) or bool(
            self._statements or self._code
        )
        return has_frames or any(LOCATIONS in entry.extra for entry in self.trace)

    @property
    def has_unusual_lines(self) -> bool:
        """Whether any step has lines that a healthy cluster does not run."""
        return any(one.kind == UNUSUAL for code in self._code.values() for one in code)

    def caveat(self, step: int) -> str:
        """Return a warning if views open at a step whose source they might seem to blame, or else ""."""
        deciding = self.deciding
        violation = self.trace.violation
        if deciding is None:
            return NO_BLAME if violation is not None and step == violation.step + 1 else ""
        return NO_BLAME if deciding.step == step and not deciding.frames else ""

    @property
    def grade(self) -> str:
        """`VIOLATED`, `POSSIBLE`, `NOTE` or `ACCEPTED`, or "" without a violation."""
        if self.violation is None:
            return ""
        severity = self.violation.severity
        return Severity.POSSIBLE.label if self.condition and severity.fails() else severity.label

    @cached_property
    def headline(self) -> str:
        """The sentence that says what is wrong, or else how the run has ended."""
        if self.violation is None:
            return state_outcome(self._recorded)
        return state_violation(self._recorded, self.violation)

    @property
    def verdict(self) -> str:
        """The grade and the headline, with which every view begins."""
        return f"{self.grade} {self.headline}".lstrip()

    @property
    def label(self) -> str:
        """The grade, the name and the position of the violation, as in `VIOLATED Safety at step 3`."""
        assert self.violation is not None
        if self.shows_threads:  # Its group is the held line, which may not be at fault.
            return f"{self.grade} {self.violation.invariant}"
        has_steps = bool(self.trace.footer and self.trace.footer.steps)
        where = f"at {self.unit} {self.violation.step + 1}" if has_steps else "while starting"
        return f"{self.grade} {self.violation.group} {where}"

    @property
    def story(self) -> list[Sentence]:
        """The steps of a cluster's failure, or else how the nodes at issue came to their state."""
        if self._story is not None:
            return self._story
        if self.violation is None or not self._is_own:
            return []
        if self.chart is not None:
            self._story = _tell_cluster(self.chart)
            return self._story
        if self._states is not None and self._states.known <= self.violation.step:
            return []  # The viewer is still reading.
        self._story = self._tell_nodes(self.violation)
        return self._story

    def _tell_nodes(self, violation: Violation) -> list[Sentence]:
        has_statements = any(site.statement for site in self.cause.sites)
        is_too_long = self._states is None and len(self.trace) > STORY_STEPS_MAX
        if has_statements or is_too_long or self.shows_threads:
            return []
        states = self._states or story_of(self.trace)
        step = min(violation.step + 1, len(states.source))
        histories = [
            describe_node_history(violation, node, states, step) for node in self.named_nodes
        ]
        # A message that has arrived twice is often the whole explanation.
        duplicates = [Sentence([one.duplicate]) for one in histories if one.duplicate]
        values = [
            Sentence([one.values], priority=Priority.SUPPORTING) for one in histories if one.values
        ]
        return [*duplicates, *values]

    @cached_property
    def facts(self) -> list[Fact]:
        """All that follows the story, in the order in which views show it."""
        violation = self.violation
        if violation is None:
            return []
        facts = list_condition(self.condition)
        if self.chart is None:
            facts += self._list_evidence(violation)
            facts += self._list_needs()
            facts += list_fault_point(violation)
        else:  # The story tells the most of it.
            facts += list_copy_facts(self.trace)
            facts += self._list_lead(self.chart)
            facts += self._list_needs()
            facts += list_fault_point(violation)
            facts += with_priority(self._list_evidence(violation), Priority.DETAIL)
        if before := original_text(self._recorded.header, self._recorded.violation):
            facts.append(Fact("original", f"before minimizing: {before}", "dim", Priority.DETAIL))
        return facts

    @property
    def advice(self) -> list[Fact]:
        """What to do about the violation, which views show after its facts."""
        return list_advice(self.violation) if self.violation else []

    def list_summary(self) -> list[Fact]:
        """Return the lines below the headline. A cluster's story is laid out with its chart instead."""
        story = [] if self.chart else self.story
        lines = [Fact("", line, priority=one.priority) for one in story for line in one.lines]
        return [*lines, *(fact for fact in self.facts if fact.priority < Priority.DETAIL)]

    def list_details(self) -> list[Fact]:
        """Return the lines that views show last, or on demand."""
        return [*(fact for fact in self.facts if fact.priority is Priority.DETAIL), *self.advice]

    def as_data(self) -> dict[str, object]:
        """Return the description as JSON data."""
        story = [
            {"lines": [*one.lines], "step": one.step or None, "time": one.time or None}
            for one in self.story
        ]
        facts = [
            {
                "label": fact.label.strip(),
                "text": fact.whole_text,
                "priority": fact.priority.name.lower(),
            }
            for fact in (*self.facts, *self.advice)
        ]
        data = {"grade": self.grade, "headline": self.headline, "story": story, "facts": facts}
        copies = copies_of(self.trace) if self.chart else []
        return {**data, COPIES: as_stored(copies)} if copies else {**data}

    def _list_lead(self, chart: Chart) -> Iterator[Fact]:
        deciding = self.deciding
        if deciding is None or not (lead := describe_lead(chart, deciding)):
            return
        yield Fact(deciding.label, lead)
        if deciding.line is not None and deciding.line.text:
            yield Fact("", f"  {deciding.line.code}", "deliver", Priority.SUPPORTING, Form.CODE)

    def _list_needs(self) -> list[Fact]:
        # Without a chart, the inputs are listed anyway. Their number only adds how many were removed.
        has_reduction = self._original is not None and self._recorded.externals > 0
        if self.chart is None and not has_reduction:
            return []
        needs = describe_needs(self._recorded, self._original, is_minimal=self._is_minimal)
        return [Fact("needs", needs)]

    def _list_evidence(self, violation: Violation) -> list[Fact]:
        table = list_table(violation, with_races=not self.cause.sites)
        if self.shows_threads:  # It lists the holds, which the deciding step tells.
            table = with_priority(table, Priority.DETAIL)
        if not self.has_cause:
            return [*table, *list_remarks(violation)]
        cause = list_cause(self.trace, self.cause, self.unit)
        own = self._recorded.violation
        if own is not None and own.step != violation.step and self.deciding is not None:
            cause.insert(0, Fact("recorded", "the following steps are those of the recorded run"))
        facts = [*table, *cause, *list_remarks(violation)]
        facts += [Fact("code", limit, "dim", Priority.SUPPORTING) for limit in self._code_limits]
        if self.topology is not None and self.topology.way is not None:
            facts.append(Fact("way", describe_way(self.topology.way), priority=Priority.SUPPORTING))
        inputs = "" if self.chart else self._describe_inputs()  # A cluster's story has them.
        if inputs:
            # Before minimizing, most inputs play no part. The table of a race lists its requests itself.
            are_needed = self.shows_threads or (is_minimized(self.trace) and not table)
            priority = Priority.ESSENTIAL if are_needed else Priority.BACKGROUND
            facts.append(Fact("inputs", inputs, "input", priority))
        return facts + with_priority(self._list_reaction(), Priority.BACKGROUND)

    def _list_reaction(self) -> Iterator[Fact]:
        if self._reaction is None:
            return
        yield Fact("reacts", describe_reaction(self._reaction), "dim")
        for function in self._reaction.functions:
            yield Fact("", describe_function(function), form=Form.CODE)

    @cached_property
    def named_nodes(self) -> list[str]:
        """The nodes whose state the violation is about."""
        violation = self.trace.violation
        return nodes_to_explain(violation, self.trace.header.nodes) if violation else []

    def _describe_inputs(self) -> str:
        """Return the inputs and faults in one line, each after its step."""
        if is_race_of_tests(self.trace.header):
            return ""  # `describe_run` names its requests.
        if self.topology is not None and is_minimized(self.trace):
            return "; ".join(describe_inputs(self.trace))
        entries = self._recorded.entries
        steps = [
            step
            for step, entry in enumerate(entries, 1)
            if entry.is_external and entry.name.label != REST
        ]
        told = []
        runs = groupby(steps, lambda step: _describe_input(entries[step - 1]))
        for text, same in islice(runs, INPUTS_MAX):
            numbers = [*same]
            if len(numbers) > REPEATS_LISTED:
                told.append(f"{len(numbers)} times {text} from step {numbers[0]} on")
            else:
                told += [text if self.shows_threads else f"{step} {text}" for step in numbers]
        if others := sum(len([*same]) for _, same in runs):
            told.append(f"and {others} more")
        return ", ".join(told)

    def stacks(self, step: int, entry: Entry, effects: Iterable[Entry]) -> list[Stack]:
        """Return the stacks that a step has, the most telling first. `effects` are the steps it causes."""
        found: dict[tuple[SourceLine, ...], Stack] = {}
        stacks = [stack for stack in self._all_stacks(step, entry, effects) if stack.frames]
        for stack in stacks:
            if len(found) < STACKS_MAX + len(self._code.get(step, ())):
                found.setdefault(tuple(stack.frames), stack)
        if self._reaction is not None and self.deciding and self.deciding.step == step:
            for one in reversed(self._reaction.functions):
                frames = one.line, *one.callers
                found.setdefault(frames, Stack(REACTING_STACK, frames, one.line))
        return [*found.values()]

    def _all_stacks(self, step: int, entry: Entry, effects: Iterable[Entry]) -> Iterator[Stack]:
        deciding = self.deciding
        violation = self.trace.violation
        is_last = violation is not None and step == violation.step + 1
        has_line = False
        if deciding is not None and (deciding.step == step or (is_last and not deciding.step)):
            has_line = bool(deciding.frames)
            yield Stack(DECIDING_STACK, deciding.frames, deciding.line)
        if (site := self._statements.get(step)) is not None:
            yield Stack(f"{site.what} sends this", site.frames, own_line(site.frames))
        for location in self._code.get(step, ()):
            yield Stack(_describe_code(location), location.frames, location.frames[0])
        for location in sorted(locations_in(entry.extra), key=lambda one: one.kind == SENT):
            if location.kind != RUNS:
                yield Stack(_describe(location, entry), location.frames, own_line(location.frames))
            elif not has_line:  # The step's handler says more than the helper that it has called.
                handler = own_line(location.frames if location.task else location.frames[::-1])
                yield Stack(_describe(location, entry), location.frames, handler)
        for effect in effects:
            if (sender := location_of(effect, SENT)) is not None:
                what = f"{sender.node} sends {message_name(effect)}"
                yield Stack(what, sender.frames, own_line(sender.frames))


def _is_same_kind(violation: Violation | None, other: Violation | None) -> bool:
    return violation is not None and other is not None and violation.invariant == other.invariant


def _tell_cluster(chart: Chart) -> list[Sentence]:
    events, omission = shorten_story(tell_story(chart), STORY_ROWS_MAX)
    sentences = [Sentence([omission])] if omission else []
    for event in events:
        lines = [line.strip() for line in (event.text, *event.more)]
        time = f"{chart.times[event.step]:.1f} s"
        step = event.subject_step or event.step
        sentences.append(Sentence(lines, step, time, event.rank is Rank.FAILURE))
    return sentences


def _describe_code(location: Location) -> str:
    verb = "waits in the end" if location.kind == WAITING else location.kind
    return UNUSUAL_STACK if location.kind == UNUSUAL else f"{location.node} {verb}"


def _describe(location: Location, entry: Entry) -> str:
    node = location.node
    task = location.task
    phrases = {
        SENT: f"{node} has sent {message_name(entry)}",
        RUNS: f"{task} runs this" if task else "handles this step",
        UNREACHED: f"{node} cannot connect to {task}",
        RAISED: f"{node} raises the error",
        READS: f"{node} reads {task}",
        CHANGES: f"{node} changes {task}",
    }
    return phrases.get(location.kind, f"{task} on {node}: {location.kind}")


def _describe_input(entry: Entry) -> str:
    """Return an input as `send(h2, to=h1)`."""
    name = entry.name
    arguments = entry.msg
    word = name.label or name.kind.name.lower()
    if isinstance(arguments, dict):
        if word == "hold" and "file" in arguments:
            return f"hold({arguments['file']}:{arguments.get('line')})"
        if word == "run" and "test" in arguments:
            return f"run({str(arguments['test']).rpartition('::')[2]})"
        if isinstance(function := arguments.get("function"), str) and function:
            return f"{word}({name.node}, {bare_place(SourceLine('', 0, function))})"
        request = arguments.get("request")
        if isinstance(request, dict) and "method" in request:
            return f"{name.node}: {request['method']} {request.get('path', '')}"
        given = [f"{key}={brief(value, 16, '...')}" for key, value in [*arguments.items()][:2]]
    else:
        given = [] if arguments is None else [brief(arguments, 16, "...")]
    return f"{word}({', '.join([*name.nodes, *given])})"
