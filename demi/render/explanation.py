"""Gather what the viewer and the exported page say about a run: its cause, its inputs and its stacks."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from functools import cached_property
from itertools import groupby, islice
from typing import NamedTuple

from demi.core.events import REST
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
from demi.render.cause import describe_pattern, find_sites_and_step, racing_statements
from demi.render.cells import brief
from demi.render.clusters.chart.model import chart_of
from demi.render.clusters.chart.story import Rank, shorten_story, tell_story
from demi.render.clusters.code_leads import explain_lead, list_other_leads
from demi.render.headline import is_minimized, list_needs_and_lead, state_outcome, state_violation
from demi.render.network import describe_inputs, topology_of
from demi.render.network_picture import describe_way
from demi.render.origin import describe_requests, is_race_of_tests
from demi.render.reaction import describe_function, describe_reaction, reaction_of
from demi.render.sites import (
    Site,
    bare_place,
    fit_frame,
    is_of_program,
    location_of,
    short_place,
    statement_steps,
)
from demi.render.summary import LINES_MAX, describe_node_histories, nodes_to_explain
from demi.trace.clusters.sequence import sequence_of
from demi.trace.compiled_source import OTHER_VERSION
from demi.trace.deciding import BASES, CODE_LEADS, LEADS, DecidingStep
from demi.trace.locations import (
    LOCATIONS,
    Location,
    SourceLine,
    failed_connections,
    locations_in,
    own_line,
)
from demi.trace.message_names import message_name
from demi.trace.model import Entry, Trace

INPUTS_MAX = 12
REPEATS_LISTED = 3
SHOWN_ELSEWHERE_RANK = 2
BASIS_RANK = 3
"""The ranks of what another pane shows too, and of the reason why a step is the deciding one."""
STACKS_MAX = 6
UNKNOWN_CAUSE = "demi does not know which step decides this violation"
DECIDING_STACK = "the deciding step"
REACTING_STACK = "runs only because of the fault"
UNUSUAL_STACK = "does not run in a healthy cluster"
PLACE_CELLS = 50
ROW_CELLS = 67
"""In 80 columns, the room for a place with some of its source, and for a place alone."""
NO_BLAME = "This code takes part, but may not be at fault."
UNKNOWN_LINE = " (faulty line unknown)"


class Stack(NamedTuple):
    """Some frames, innermost first, with what happens in them. `line` is the one to show first."""

    what: str
    frames: Sequence[SourceLine]
    line: SourceLine | None


class Fact(NamedTuple):
    """A labelled line of the summary, not yet escaped. A short screen keeps those of the lowest rank."""

    label: str
    text: str
    style: str = ""
    rank: int = 0
    is_row: bool = False
    """It is cut off rather than wrapped, as the item of a list."""


class Sentence(NamedTuple):
    """A row of a run's story, not yet escaped. `step` is the event that it is about, or 0."""

    lines: Sequence[str]
    step: int = 0
    time: str = ""
    is_failure: bool = False


class Explanation:
    """What a trace says about its violation. The trace may be without its steps if it is very long."""

    def __init__(self, trace: Trace, recorded: Trace | None = None) -> None:
        """`recorded` is the run itself, if `trace` only shows the lines of its threads."""
        self.trace = trace
        self._recorded = recorded or trace
        self.cause = find_sites_and_step(trace)
        self._pattern, _, self.deciding = self.cause
        self.chart = chart_of(trace)
        self.topology = topology_of(trace)
        self._reaction = reaction_of(trace)
        self._code: dict[int, list[Location]] = {}
        self._code_limits: Sequence[str] = ()
        if (sequence := sequence_of(trace)) is not None:
            self._code = {row.step: [*row.code] for row in sequence.rows if row.code}
            self._code_limits = sequence.code_limits
            for lead in (*sequence.waits, *sequence.leads, *sequence.handlers):
                self._code.setdefault(lead.step, []).append(lead.location)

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

    @cached_property
    def headline(self) -> str:
        """The verdict with its sentence, as a report begins."""
        violation = self._recorded.violation
        if violation is None:
            return state_outcome(self._recorded)
        return f"{violation.severity.label} {state_violation(self._recorded, violation)}"

    @cached_property
    def story(self) -> list[Sentence]:
        """The steps of a cluster's failure, or else how the nodes at issue came to their state."""
        if (chart := self.chart) is None:
            has_statements = any(site.statement for site in self.cause.sites)
            is_reduced_network = self.topology is not None and is_minimized(self.trace)
            inputs = describe_inputs(self.trace) if is_reduced_network else []
            histories = [] if has_statements else describe_node_histories(self.trace)
            return [Sentence([text]) for text in (*inputs, *histories)]
        events, omission = shorten_story(tell_story(chart), LINES_MAX)
        sentences = [Sentence([omission])] if omission else []
        for event in events:
            lines = [line.strip() for line in (event.text, *event.more)]
            time = f"{chart.times[event.step]:.1f} s"
            step = event.subject_step or event.step
            sentences.append(Sentence(lines, step, time, event.rank is Rank.FAILURE))
        return sentences

    @cached_property
    def named_nodes(self) -> list[str]:
        """The nodes whose state the violation is about."""
        violation = self.trace.violation
        return nodes_to_explain(violation, self.trace.header.nodes) if violation else []

    @cached_property
    def summary(self) -> list[Fact]:
        """The violation, its cause and the inputs."""
        violation = self.trace.violation
        deciding = self.deciding
        if violation is None:
            return []
        text = state_violation(self.trace, violation) if self.chart else violation.detail.text
        facts = [Fact("", text, "bad")]
        if violation.detail.condition:
            facts.append(Fact("only if", violation.detail.condition, rank=1))
        if self.chart is not None:
            return facts + [Fact(*line) for line in list_needs_and_lead(self.chart, deciding)]
        return facts + self.evidence

    @cached_property
    def evidence(self) -> list[Fact]:
        """The deciding step, further leads and the inputs. With a chart, these are details."""
        facts = []
        deciding = self.deciding
        if deciding is None:
            facts.append(Fact("cause", UNKNOWN_CAUSE, "dim"))
        else:
            facts += _deciding_facts(self.trace, deciding)
        facts += [Fact(*other) for other in list_other_leads(self.trace, deciding)]
        facts += [Fact("code", limit, "dim", rank=1) for limit in self._code_limits]
        if self._pattern is not None and deciding is not None:
            facts.append(Fact("pattern", describe_pattern(self._pattern), rank=1))
        if self.topology is not None and self.topology.way is not None:
            facts.append(Fact("way", describe_way(self.topology.way), rank=2))
        if inputs := self._describe_inputs():
            facts.append(Fact("inputs", inputs, "input", SHOWN_ELSEWHERE_RANK if self._code else 0))
        if self._reaction is not None:
            facts.append(Fact("reacts", describe_reaction(self._reaction), "dim", rank=2))
            facts += [
                Fact("", describe_function(one), rank=2, is_row=True)
                for one in self._reaction.functions
            ]
        return facts

    def _describe_inputs(self) -> str:
        """Return the inputs and faults in one line, each after its step."""
        if is_race_of_tests(self.trace.header):
            return describe_requests(self.trace.header)
        entries = self._recorded.entries
        is_threads = self._recorded is not self.trace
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
                told += [text if is_threads else f"{step} {text}" for step in numbers]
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


def _deciding_facts(trace: Trace, deciding: DecidingStep) -> Iterator[Fact]:
    """Yield the deciding step, its line and stack, the evidence for it, and the steps around it."""
    line = deciding.line
    unknown = "" if line else UNKNOWN_LINE
    yield Fact(deciding.label, f"{deciding.when}: {deciding.what}{unknown}", "head")
    if line is not None and deciding.basis in CODE_LEADS:
        place = fit_frame(line, PLACE_CELLS)
        if line.text:
            yield Fact("at", f"{place}: {line.code}", "deliver", SHOWN_ELSEWHERE_RANK, is_row=True)
        else:
            remark = f" ({OTHER_VERSION})" if line.is_other_version else ""
            yield Fact("at", place + remark, "deliver", is_row=True)
        yield Fact("stack", " < ".join(map(bare_place, deciding.frames)), is_row=True)
        for entry in trace.entries[deciding.step - 1 : deciding.step]:
            sender = location_of(entry, SENT)
            if sender is not None and deciding.basis == "unusual" and is_of_program(sender):
                # The receiver may only be reacting to a wrong message.
                stack = " < ".join(map(bare_place, sender.frames))
                yield Fact("sent by", stack, rank=SHOWN_ELSEWHERE_RANK, is_row=True)
        yield Fact("why", explain_lead(trace, deciding), "dim")
        return
    if line is not None:
        code = f": {line.code}" if line.text else ""
        yield Fact("at", fit_frame(line, ROW_CELLS) + code, "deliver")
    if len(deciding.frames) > 1:
        yield Fact("stack", " > ".join(map(short_place, reversed(deciding.frames))), rank=2)
    doubt = "not shown to be the cause: " if deciding.basis in LEADS else ""
    yield Fact("", f"({doubt}{BASES[deciding.basis]})", "dim", BASIS_RANK)
    yield from (Fact("before", sentence, rank=1) for sentence in deciding.prelude)
    yield from (Fact("then", sentence, rank=1) for sentence in deciding.sequel)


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
