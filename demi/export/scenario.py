"""Write the fault plan of a finding as a scenario that a person can read and edit."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from itertools import pairwise
from string import ascii_lowercase

from demi.core.client_lines import FIRST_GIVEN_VALUE, FIRST_VALUE, OK, SECOND
from demi.core.events import External, Kind
from demi.core.locations import WORKLOAD_CLIENT
from demi.core.operations import list_scalars
from demi.faults import kinds
from demi.faults.arguments import action_of, arguments_of, declared_name
from demi.faults.plan import After, AtEvent, Episode, FaultPlan, Injection
from demi.faults.recognize import is_repair, kind_of
from demi.faults.upgrades import OUT_OF_TURN, changes_command
from demi.history.reproducer import (
    INSTANT_SECONDS,
    InjectionStep,
    OperationStep,
    Reproducer,
    Step,
    WaitStep,
)
from demi.scheduler.plans.variations import (
    DELAY_FACTORS,
    FIRST_TRIGGER_SECONDS,
    LISTED_INTERVAL,
    MARKER_PATIENCE_SECONDS,
)

SCENARIO = "scenario"
"""The name of the format, and of the function that it defines."""
_PLAIN = (
    *(kinds.CRASH, kinds.RESTART, kinds.TERMINATE, kinds.PAUSE, kinds.RESUME),
    *(kinds.POWER_LOSS, kinds.TORN_WRITE, kinds.SLOW_DISK, kinds.FAST_DISK),
    *(kinds.UPGRADE, kinds.DOWNGRADE, kinds.MOVE, kinds.FREEZE, kinds.EMPTY_DISK),
)
"""The kinds whose constructor has their name, and needs only a node."""
_PATTERN_WORDS = 8
STEP_DELAY_FACTOR = 1.5
"""The waits of a reproducer are short already, so they are only ever stretched."""


def write_scenario(plan: FaultPlan, watch_seconds: float, marked: Injection | None = None) -> str:
    """Return the source of a generator function whose ranges are those of the plan's variations.

    A `marked` fault waits for long for the line that has preceded it.
    """
    lines: list[str] = []
    previous: Injection | None = None
    for episode in plan.episodes:
        if previous is None:
            lines.append(f"yield run.age({episode.start:.3g}, {episode.start + 2:.3g})")
        else:
            lines += _write_wait(episode.start - previous.seconds), "yield run.recovery()"
        lines += _EpisodeWriter(episode).write(marked)
        previous = episode.injections[-1]
    return _write_function(lines, watch_seconds)


def write_steps(reproducer: Reproducer, watch_seconds: float) -> str:
    """Return the source of a generator function that takes the steps of a reproducer."""
    return _write_function([*_StepWriter(reproducer).write()], watch_seconds)


def _write_function(lines: list[str], watch_seconds: float) -> str:
    lines = [*lines, f"yield run.seconds({watch_seconds:.3g})"]
    return f"def {SCENARIO}(run):\n" + "".join(f"    {line}\n" for line in lines)


def _write_wait(seconds: float) -> str:
    least, most = DELAY_FACTORS
    return f"yield run.seconds({least * seconds:.3g}, {most * seconds:.3g})"


def _quote(text: str) -> str:
    return json.dumps(text)


class _EventWriter:
    """Writes events and waits, with the variables that stand for servers and values."""

    def __init__(self) -> None:
        self._variables: dict[str, str] = {}
        self._values: dict[object, str] = {}

    def _bind_upgrade(self, event: External) -> Iterator[str]:
        """In another run, the server with this role may have had its upgrade already."""
        if changes_command(event) and OUT_OF_TURN not in arguments_of(event):
            preferred = self._write_value(event.nodes[0])
            name = self._variables.setdefault(event.nodes[0], f"server{len(self._variables) + 1}")
            yield f"{name} = run.next_to_{declared_name(event)}({preferred})"

    def _wait_for(self, trigger: AtEvent, within: float) -> Iterator[str]:
        arguments = [_quote(_write_pattern(trigger.kind))]
        # A server without a variable may have another role in the next run.
        arguments += (self._variables.get(node, '""') for node in trigger.link)
        function = "message" if trigger.link else "line"
        yield f"yield run.{function}({', '.join(arguments)}, within={within:.3g}, required=False)"
        if trigger.delay.seconds:
            yield _write_wait(trigger.delay.seconds)
        elif trigger.delay.events:
            yield f"yield run.steps({trigger.delay.events})"

    def _write_value(self, value: object) -> str:
        if isinstance(value, int) and value in self._values:
            return self._values[value]
        if isinstance(value, list):
            return f"[{', '.join(map(self._write_value, value))}]"
        if isinstance(value, dict):
            items = (f"{_quote(key)}: {self._write_value(one)}" for key, one in value.items())
            return f"{{{', '.join(items)}}}"
        return (
            self._variables.get(value) or _quote(value) if isinstance(value, str) else ascii(value)
        )

    def _write_event(self, event: External) -> str:
        kind, nodes = kind_of(event), ", ".join(map(self._write_value, event.nodes))
        if action := action_of(event):
            return f"run.action({_quote(action)}, {nodes})"
        if event.kind in (Kind.CUT, Kind.HEAL):
            option = (
                ", one_way=True" if event.one_way else ", silent=True" if event.is_silent else ""
            )
            return f"demi.{event.kind.name.lower()}({nodes}{option})"
        if kind is kinds.SEND_SIGNAL:
            return f"demi.send_signal({nodes}, {_quote(event.args[kinds.SIGNAL])})"
        if kind is not None and kind in _PLAIN and arguments_of(event).keys() <= {OUT_OF_TURN}:
            return f"demi.{kind.name}({nodes})"
        rest = f"{_quote(event.label)}, {self._write_value(event.args)}"
        if kind is None:
            return f"demi.input({nodes}, {rest})"
        return f"demi.External(demi.Kind.{event.kind.name}, ({nodes},), {rest}, is_input=False)"


class _EpisodeWriter(_EventWriter):
    """Writes one episode, with a variable for each role."""

    def __init__(self, episode: Episode) -> None:
        super().__init__()
        self._episode = episode

    def write(self, marked: Injection | None) -> Iterator[str]:
        injections, leader = self._episode.injections, self._episode.roles.leader
        if leader:
            yield from self._bind_roles(leader)
        for position, injection in enumerate(injections):
            if injection is marked and injection.last_line is not None:
                yield from self._wait_for(injection.last_line, MARKER_PATIENCE_SECONDS)
            elif position:
                yield from self._wait_between(injections[position - 1], injection)
            elif injection.trigger is not None:
                yield from self._wait_for(injection.trigger, FIRST_TRIGGER_SECONDS)
            if (
                injection.leader
                and injection.leader not in self._variables
                and self._is_successor(position)
            ):
                self._variables[injection.leader] = name = f"leader{len(self._variables) + 1}"
                yield f"{name} = run.leader()"
            yield from self._bind_upgrade(injection.external)
            yield f"yield {self._write_event(injection.external)}"

    def _is_successor(self, position: int) -> bool:
        """Return whether an injection is the first to hit a server that has become the leader."""
        *earlier, own = self._episode.injections[: position + 1]
        is_new = all(own.leader not in one.external.nodes for one in earlier)
        return is_new and own.leader in own.external.nodes and not is_repair(own.external)

    def _bind_roles(self, leader: str) -> Iterator[str]:
        self._variables[leader] = "leader"
        yield "leader = run.leader()"
        injections, servers = self._episode.injections, self._episode.roles.rank()
        successors = {one.leader for at, one in enumerate(injections) if self._is_successor(at)}
        named = dict.fromkeys(node for one in injections for node in one.external.nodes)
        followers = [
            node for node in named if node in servers and node not in (leader, *successors)
        ]
        names = [f"follower{number}" for number in range(1, len(followers) + 1)]
        self._variables.update(zip(followers, names, strict=True))
        if followers:
            yield f"[{', '.join(names)}] = run.followers({', '.join(map(_quote, followers))})"

    def _wait_between(self, previous: Injection, later: Injection) -> Iterator[str]:
        gap = later.seconds - previous.seconds
        if gap and later.trigger is not None:
            yield from self._wait_for(later.trigger, 3 * gap + 1)
        elif gap:
            yield _write_wait(gap)
        elif (steps := later.moment.events - previous.moment.events - 1) > 0:
            yield f"yield run.steps({steps})"


class _StepWriter(_EventWriter):
    """Writes the steps of a reproducer. A server gets its variable when it is first needed."""

    def __init__(self, reproducer: Reproducer) -> None:
        super().__init__()
        self._reproducer, self._leader = reproducer, reproducer.start.leader

    def write(self) -> Iterator[str]:
        start, steps = self._reproducer.start, self._reproducer.steps
        yield f"yield run.age({start.seconds:.3g}, {start.seconds + 2:.3g})"
        yield "# These steps suffice, but the bug returns more often beside the steady clients."
        yield f"if run.choice(range({LISTED_INTERVAL})) == 0:"
        yield "    yield run.rest_clients()"
        if self._leader:
            yield from self._bind_leader(self._leader)
        for (earlier, step), later in zip(
            pairwise([start, *steps]), [*steps[1:], None], strict=True
        ):
            if isinstance(step, WaitStep):
                yield from self._write_event_wait(
                    step, step.seconds - earlier.seconds + step.patience
                )
                continue
            if (gap := step.seconds - earlier.seconds) > INSTANT_SECONDS:
                yield f"yield run.seconds({gap:.3g}, {STEP_DELAY_FACTOR * gap:.3g})"
            if isinstance(step, OperationStep):
                yield from self._write_operation(step, later)
            elif isinstance(step, InjectionStep):
                yield from self._write_injection(step, gap)

    def _bind_leader(self, node: str) -> Iterator[str]:
        if node not in self._variables:
            count = sum(name.startswith("leader") for name in self._variables.values())
            self._variables[node] = f"leader{count + 1}" if count else "leader"
            yield f"{self._variables[node]} = run.leader()"
        self._leader = node

    def _bind(self, node: str) -> Iterator[str]:
        if self._leader and node not in (*self._variables, WORKLOAD_CLIENT):
            taken = ", ".join(self._variables.values())
            self._variables[node] = name = f"server{len(self._variables) + 1}"
            yield f"{name} = run.other({_quote(node)}, {taken})"

    def _write_event_wait(self, step: WaitStep, within: float) -> Iterator[str]:
        if step.event is not None:
            yield from self._wait_for(step.event._replace(delay=After(0.0)), within)
            return
        old = self._write_value(self._leader)
        yield f"yield run.election({old}, within={within:.3g}, required=False)"
        yield from self._bind_leader(step.leader)

    def _write_injection(self, step: InjectionStep, gap: float) -> Iterator[str]:
        for node in step.external.nodes:
            yield from self._bind(node)
        if step.follows and step.follows.sender and gap <= INSTANT_SECONDS:
            *link, kind = step.follows
            for _ in range(step.count):
                yield from self._wait_for(AtEvent(kind, tuple(link)), INSTANT_SECONDS)
        yield from self._bind_upgrade(step.external)
        yield f"yield {self._write_event(step.external)}"

    def _write_operation(self, step: OperationStep, later: Step | None) -> Iterator[str]:
        client, name, arguments = step.operation
        server, mark, number = client.partition(SECOND)
        yield from self._bind(server)
        for value in list_scalars(arguments):
            is_own = isinstance(value, int) and FIRST_GIVEN_VALUE <= value < FIRST_VALUE
            if is_own and value not in self._values:
                turn, letter = divmod(len(self._values), len(ascii_lowercase))
                self._values[value] = f"{ascii_lowercase[letter]}{turn or ''}"
                yield f"{self._values[value]} = run.new_value()"
        words = [
            _quote(name),
            *map(self._write_value, arguments),
            f"on={self._write_value(server)}",
        ]
        if mark:
            words.append(f"client={int(number or 1) + 1}")
        if step.call.status != OK or (later is not None and step.call.step > later.position):
            words.append("wait=False")
        yield f"yield run.operation({', '.join(words)})"


def _write_pattern(kind: str) -> str:
    """Return a regular expression for the first words of a kind of line, whose numbers were left out."""
    phrases = re.findall(r"[A-Za-z_]+(?: [A-Za-z_]+)*", kind)
    kept: list[str] = []
    while phrases and len(" ".join(kept).split()) < _PATTERN_WORDS:
        kept.append(phrases.pop(0))
    return ".*".join(kept)
