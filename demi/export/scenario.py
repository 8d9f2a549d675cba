"""Write the fault plan of a finding as a scenario that a person can read and edit."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import pairwise, takewhile
from string import ascii_lowercase

from demi.core.clusters.client_lines import FIRST_GIVEN_VALUE, FIRST_VALUE, OK, SECOND
from demi.core.clusters.cues import AtElection, AtEvent, AtStep, Cue
from demi.core.clusters.operations import list_scalars
from demi.core.events import External, Kind
from demi.core.invariant import Fault
from demi.core.locations import WORKLOAD_CLIENT
from demi.faults import kinds
from demi.faults.arguments import action_of, arguments_of, declared_name
from demi.faults.clusters.plan import FaultPlan, Injection
from demi.faults.clusters.upgrades import OUT_OF_TURN, changes_command
from demi.faults.in_force import faults_after
from demi.faults.recognize import is_repair, kind_of, needs_message
from demi.history.clusters.reproducer import (
    CLIENTS_RETURN,
    INSTANT_SECONDS,
    InjectionStep,
    OperationStep,
    Reproducer,
    Step,
    WaitStep,
    measure_gap,
)
from demi.scheduler.clusters.variations import (
    DELAY_FACTORS,
    FIRST_TRIGGER_SECONDS,
    LISTED_INTERVAL,
    MARKER_PATIENCE_SECONDS,
    TOGETHER_SECONDS,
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
STEP_PATIENCE_SECONDS = 10.0
"""A kind of step may first need an election. It is a guess."""


@dataclass(frozen=True, slots=True)
class _RecoveryStep(Step):
    """The wait for a recovery between two episodes."""


def write_scenario(plan: FaultPlan, watch_seconds: float, marked: Injection | None = None) -> str:
    """Return the source of a generator function whose ranges are those of the plan's variations.

    A `marked` fault waits for long for the line that has preceded it.
    """
    if not plan.episodes:
        return _write_function([], watch_seconds)
    first = plan.episodes[0]
    steps = tuple(_list_steps(plan, marked))
    start = Step(_find_beginning(steps[0]), 0, "", first.roles.leader)
    reproducer = Reproducer(start, steps, Step(plan.end, 0, "", ""), has_confirmation=False)
    return write_steps(reproducer, watch_seconds)


def write_steps(reproducer: Reproducer, watch_seconds: float) -> str:
    """Return the source of a generator function that takes the steps of a reproducer."""
    return _write_function([*_StepWriter(reproducer).write()], watch_seconds)


def _list_steps(plan: FaultPlan, marked: Injection | None) -> Iterator[Step]:
    """Yield the injections of a plan, and the waits before them."""
    previous: Injection | None = None
    for episode in plan.episodes:
        for injection in episode.injections:
            is_first = injection is episode.injections[0]
            if is_first and previous is not None and injection.cue is None:
                yield _RecoveryStep(episode.start, 0, "", episode.roles.leader)
            wait = _find_wait(injection, None if is_first else previous)
            if injection is marked and injection.last_line is not None:
                wait = _make_wait(injection, injection.last_line, MARKER_PATIENCE_SECONDS)
            if wait is not None and not injection.shares_cue(previous):
                yield wait
            external = injection.external
            step = InjectionStep(injection.seconds, 0, external.group, injection.leader, external)
            yield replace(step, lasted=injection.lasted)
            previous = injection


def _find_wait(injection: Injection, previous: Injection | None) -> WaitStep | None:
    if injection.cue is not None:
        return WaitStep.for_cue(injection.cue, injection.seconds, 0)
    if injection.trigger is None:
        return None
    if previous is None:
        return _make_wait(injection, injection.trigger, FIRST_TRIGGER_SECONDS)
    gap = injection.seconds - previous.seconds
    return _make_wait(injection, injection.trigger, 2 * gap + 1) if gap else None


def _make_wait(injection: Injection, event: AtEvent, patience: float) -> WaitStep:
    return WaitStep(injection.seconds - event.delay.seconds, 0, "", "", event, patience)


def _find_beginning(step: Step) -> float:
    """Return when a step has begun, which for the wait for a cue is before its event."""
    if isinstance(step, WaitStep) and step.cue is not None:
        return step.seconds - step.cue.waited
    return step.seconds


def _write_function(lines: list[str], watch_seconds: float) -> str:
    lines = [*lines, f"yield run.seconds({watch_seconds:.3g})"]
    return f"def {SCENARIO}(run):\n" + "".join(f"    {line}\n" for line in lines)


def _quote(text: str) -> str:
    """Return a literal of Python, in which text of any script stays legible."""
    escaped = (repr(letter)[1:-1] if letter != '"' else r"\"" for letter in text)
    return f'"{"".join(escaped)}"'


class _EventWriter:
    """Writes events and waits, with the variables that stand for servers and values."""

    def __init__(self) -> None:
        self._variables: dict[str, str] = {}
        self._values: dict[object, str] = {}

    def _bind_upgrade(self, event: External) -> Iterator[str]:
        """In another run, the server with this role may have had its upgrade already."""
        if changes_command(event) and OUT_OF_TURN not in arguments_of(event):
            preferred = self._write_value(event.nodes[0])
            name = self._variables.get(event.nodes[0]) or f"upgraded{len(self._variables) + 1}"
            self._variables[event.nodes[0]] = name
            yield f"{name} = run.next_to_{declared_name(event)}({preferred})"

    def _wait_for(self, trigger: AtEvent, within: float, *, is_required: bool = False) -> str:
        arguments = [_quote(_write_pattern(trigger.kind))]
        # A server without a variable may have another role in the next run.
        arguments += (self._variables.get(node, '""') for node in trigger.link)
        arguments.append(f"within={within:.3g}")
        if not is_required:
            arguments.append("required=False")
        return f"yield run.{'message' if trigger.link else 'line'}({', '.join(arguments)})"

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
        kind = kind_of(event)
        nodes = ", ".join(map(self._write_value, event.nodes))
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


class _StepWriter(_EventWriter):
    """Writes the steps of a reproducer. A server gets a variable when it is first needed in a role."""

    def __init__(self, reproducer: Reproducer) -> None:
        super().__init__()
        self._reproducer = reproducer
        self._leader = ""
        self._former: dict[str, str] = {}
        """The variables that servers had before the roles last changed."""
        self._by_group: dict[str, dict[str, str]] = {}
        self._faults: tuple[Fault, ...] = ()
        self._counts = Counter[str]()
        self._has_roles_from_steps = False

    def write(self) -> Iterator[str]:
        start = self._reproducer.start
        steps = [step for step in self._reproducer.steps if step.group != CLIENTS_RETURN]
        # A line or a message may come only once, and a later beginning would miss it.
        awaits_event = isinstance(steps[0], WaitStep) and _is_required(steps[0])
        latest = "" if awaits_event else f", {start.seconds + 2:.3g}"
        yield f"yield run.age({start.seconds:.3g}{latest})"
        # In a scenario, resting clients cannot return while a fault is in force.
        if self._reproducer.operations and len(steps) == len(self._reproducer.steps):
            yield from self._rest_clients()
        if start.leader:
            yield from self._bind_leader(start.leader)
        yield from self._write_delays()
        for index, (earlier, step) in enumerate(pairwise([start, *steps])):
            gap = measure_gap(earlier, step)
            later = steps[index + 1 :]
            if isinstance(step, WaitStep) and step.cue is not None:
                yield from self._write_gap(_find_beginning(step) - earlier.seconds)
                for cue in step.cue.earlier:
                    yield from self._write_trigger(cue, cue.patience)
                    yield from self._write_gap(cue.after.delay.seconds)
                yield from self._write_cue(step, step.cue, later)
            elif isinstance(step, WaitStep):
                yield from self._write_event_wait(step, max(0.0, gap) + step.patience)
            elif not (isinstance(earlier, OperationStep) and _awaits_message(step)):
                yield from self._write_gap(gap)
            if isinstance(step, OperationStep):
                yield from self._write_operation(step, later[0] if later else None)
            elif isinstance(step, InjectionStep):
                yield from self._write_injection(step, gap)
            elif isinstance(step, _RecoveryStep):
                yield "yield run.recovery()"
                self._leader = ""

    def _rest_clients(self) -> Iterator[str]:
        if self._reproducer.follows_steps:  # Other operations would change the order of the steps.
            yield "yield run.rest_clients()"
            return
        yield "# These steps suffice, but the bug returns more often beside the steady clients."
        yield f"if run.choice(range({LISTED_INTERVAL})) == 0:"
        yield "    yield run.rest_clients()"

    def _write_delays(self) -> Iterator[str]:
        for *link, label in self._reproducer.late:
            for node in filter(None, link):
                yield from self._bind(node)
            yield f"yield run.delay({_quote(label)}, {', '.join(map(self._write_value, link))})"

    def _write_gap(self, seconds: float) -> Iterator[str]:
        if self._reproducer.operations:
            least = 1.0
            most = STEP_DELAY_FACTOR
            shortest = INSTANT_SECONDS
        else:
            least, most = DELAY_FACTORS
            shortest = TOGETHER_SECONDS
        if seconds > shortest:
            yield f"yield run.seconds({least * seconds:.3g}, {most * seconds:.3g})"

    # ---- roles

    def _assign(self, node: str, role: str, expression: str) -> str:
        self._counts[role] += 1
        is_plain = role == "leader" and self._counts[role] == 1
        self._variables[node] = role if is_plain else f"{role}{self._counts[role]}"
        return f"{self._variables[node]} = {expression}"

    def _release(self, keeping: Collection[str] = ()) -> None:
        """Forget the variables, since one of their servers may get the next role in another run."""
        self._former |= self._variables
        self._variables = {node: name for node, name in self._variables.items() if node in keeping}

    def _bind_leader(self, node: str) -> Iterator[str]:
        # The victims of faults keep their roles, or a second fault could meet the first.
        victims = {victim for fault in self._faults for victim in fault.nodes}
        if node not in victims or node not in self._variables:
            self._release(keeping=victims)
            yield self._assign(node, "leader", "run.leader()")
        self._leader = node

    def _bind(self, node: str) -> Iterator[str]:
        if self._variables and node not in (*self._variables, WORKLOAD_CLIENT):
            preferred = self._former.get(node) or _quote(node)
            taken = ", ".join(self._variables.values())
            yield self._assign(node, "server", f"run.other({preferred}, {taken})")

    # ---- waits and injections

    def _write_trigger(self, cue: Cue, patience: float) -> Iterator[str]:
        trigger = cue.after
        if isinstance(trigger, AtStep):
            nth = f", {trigger.nth}" if trigger.nth > 1 else ""
            within = max(patience, STEP_PATIENCE_SECONDS)
            yield f"yield run.step({_quote(trigger.kind)}{nth}, within={within:.3g}, required=False)"
            self._has_roles_from_steps = True
        elif isinstance(trigger, AtEvent):
            within = max(patience, FIRST_TRIGGER_SECONDS)
            yield self._wait_for(trigger, within, is_required=True)
        else:
            yield from self._write_election(cue.actor, patience)

    def _write_cue(self, step: WaitStep, cue: Cue, later: Sequence[Step]) -> Iterator[str]:
        yield from self._write_trigger(cue, step.patience)
        if isinstance(cue.after, AtElection):
            return
        if cue.after.delay.events:
            yield f"yield run.steps({cue.after.delay.events})"
        if not (self._leader or self._has_roles_from_steps):
            return  # Without any roles, the servers keep their names.
        self._release()
        self._leader = self._leader and (later[0].leader if later else "")
        until_next = takewhile(lambda one: not isinstance(one, WaitStep), later)
        used = {server for one in until_next for server in _list_servers(one)} - {WORKLOAD_CLIENT}
        if used - {cue.source}:  # The others are chosen apart from it.
            yield self._assign(cue.actor, "actor", "run.actor()")
        if cue.source in used:
            yield self._assign(cue.source, "source", "run.source()")

    def _write_event_wait(self, step: WaitStep, within: float) -> Iterator[str]:
        if step.event is None:
            yield from self._write_election(step.leader, within)
            return
        yield self._wait_for(step.event, within)
        if step.event.delay.events:
            yield f"yield run.steps({step.event.delay.events})"

    def _write_election(self, winner: str, within: float) -> Iterator[str]:
        old = self._write_value(self._leader) if self._leader else "run.leader()"
        yield f"yield run.election({old}, within={within:.3g}, required=False)"
        yield from self._bind_leader(winner)

    def _write_injection(self, step: InjectionStep, gap: float) -> Iterator[str]:
        external = step.external
        if step.follows and step.follows.sender:
            *link, kind = step.follows
            within = INSTANT_SECONDS if gap <= INSTANT_SECONDS else FIRST_TRIGGER_SECONDS
            for node in link:
                yield from self._bind(node)
            for _ in range(step.count):
                yield self._wait_for(AtEvent(kind, tuple(link)), within)
                within = INSTANT_SECONDS
        if is_repair(external) and external.group in self._by_group:
            # A repair goes to the servers that got its fault.
            present = self._variables
            self._variables = self._by_group[external.group]
            yield f"yield {self._write_event(external)}"
            self._variables = present
        else:
            if step.leader not in ("", self._leader) and not self._has_roles_from_steps:
                yield from self._bind_leader(step.leader)
            for node in _list_servers(step):
                yield from self._bind(node)
            yield from self._bind_upgrade(external)
            yield f"yield {self._write_event(external)}"
            if external.group:
                self._by_group[external.group] = {**self._variables}
        self._faults = faults_after(self._faults, external, step.seconds)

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


def _awaits_message(step: Step) -> bool:
    """Such a fault waits by itself, and after a delay the message of an operation may be gone."""
    return isinstance(step, InjectionStep) and needs_message(step.external)


def _is_required(wait: WaitStep) -> bool:
    return wait.cue is not None and isinstance(wait.cue.after, AtEvent)


def _list_servers(step: Step) -> Sequence[str]:
    """Return the servers that an operation or an injection names."""
    if isinstance(step, OperationStep):
        return [step.call.server]
    if not isinstance(step, InjectionStep):
        return []
    called = arguments_of(step.external).get("server")
    is_request = step.external.nodes == (WORKLOAD_CLIENT,) and isinstance(called, str)
    return [str(called)] if is_request else step.external.nodes


def _write_pattern(kind: str) -> str:
    """Return a regular expression for the first words of a kind of line, whose numbers were left out."""
    phrases = re.findall(r"[^\W\d]+(?: [^\W\d]+)*", kind) or [*map(re.escape, kind.split())]
    kept: list[str] = []
    while phrases and len(" ".join(kept).split()) < _PATTERN_WORDS:
        kept.append(phrases.pop(0))
    return ".*".join(kept)
