"""Print the steps of a finding as a scenario that a person can read and edit.

The scenario follows the rules of `scheduler/clusters/step_runner.py`, with the steps that the manual shows.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from inspect import signature
from itertools import pairwise, takewhile
from string import ascii_lowercase

from demi.authoring import faults as constructors
from demi.core.clusters.client_lines import FIRST_GIVEN_VALUE, FIRST_VALUE, OK, SECOND
from demi.core.clusters.operations import list_scalars
from demi.core.clusters.triggers import AtElection, AtEvent, AtStep, Trigger
from demi.core.errors import UsageError
from demi.core.events import ASSUMED, BURST, FILL, LOAD_INPUTS, REQUEST, External, Kind
from demi.core.invariant import Fault
from demi.core.locations import WORKLOAD_CLIENT
from demi.faults import kinds
from demi.faults.arguments import action_of, arguments_of, declared_name
from demi.faults.clusters.points import PAIR_SEPARATOR, find_disk_error
from demi.faults.clusters.upgrades import OUT_OF_TURN, changes_command
from demi.faults.in_force import faults_after
from demi.faults.kinds import FaultKind
from demi.faults.recognize import is_repair, kind_of
from demi.history.clusters.steps import (
    CLIENTS_RETURN,
    INSTANT_SECONDS,
    InjectionStep,
    OperationStep,
    RoleStep,
    Step,
    StepList,
    WaitStep,
    measure_gap,
)
from demi.scheduler.clusters.variations import (
    FIRST_TRIGGER_SECONDS,
    LISTED_FACTORS,
    LONGEST_OFFSET_SECONDS,
    STEADY_FACTORS,
    TOGETHER_SECONDS,
    awaits_message,
    begins_with_event,
    with_guessed_triggers,
    with_roles,
)

SCENARIO = "scenario"
"""The name of the format, and of the function that it defines."""
_IMPLIED_ARGUMENTS = ASSUMED, OUT_OF_TURN
"""A scenario's faults are its author's choice, and it keeps the order of upgrades by itself."""
_PATTERN_WORDS = 8
STEP_PATIENCE_SECONDS = 10.0
"""A kind of step may first need an election. It is a guess."""


def write_scenario(steps: StepList, watch_seconds: float) -> str:
    """Return the source of a generator function that takes some steps, and then waits for so long.

    Its ranges are those of the variations. Raises UsageError for a fault that no scenario can have.
    """
    if steps.has_steady_clients:
        steps = with_guessed_triggers(with_roles(steps, 0, awaits_recovery=True))
    lines = [*_StepWriter(steps).write()]
    if watch_seconds > INSTANT_SECONDS:
        lines.append(f"yield run.seconds({watch_seconds:.3g})")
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

    def _wait_for(self, awaited: AtEvent, within: float, *, is_required: bool = False) -> str:
        arguments = [_quote(_write_pattern(awaited.kind))]
        # A server without a variable may have another role in the next run.
        arguments += (self._variables.get(node, '""') for node in awaited.link)
        arguments.append(f"within={within:.3g}")
        if not is_required:
            arguments.append("required=False")
        return f"yield run.{'message' if awaited.link else 'line'}({', '.join(arguments)})"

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
        if error := find_disk_error(event):
            return f"run.fail_call({nodes}, {_quote(error.call)}, {_quote(error.effect)})"
        if kind is kinds.DISK_POINT:
            changes = arguments_of(event)["pair"].split(PAIR_SEPARATOR)
            return f"run.kill_between({nodes}, {', '.join(map(_quote, changes))})"
        if kind is not None:
            return self._write_fault(event, kind, nodes)
        if event.label in (FILL, *LOAD_INPUTS):
            return self._write_load(event)
        return f"demi.input({nodes}, {_quote(event.label)}, {self._write_value(event.args)})"

    def _write_fault(self, event: External, kind: FaultKind, nodes: str) -> str:
        """Call the function of `demi` that has the name of a kind, and those of its arguments."""
        name = kinds.CRASH.name if kind is kinds.CRASH_STOP else kind.name
        if kind in (kinds.DISK_FULL, kinds.DISK_ERROR, kinds.DISK_WORKS):  # They have no function.
            return f"demi.input({nodes}, {_quote(name)})"
        constructor = getattr(constructors, name, None)
        given = {
            key: one for key, one in arguments_of(event).items() if key not in _IMPLIED_ARGUMENTS
        }
        if kind is kinds.SKEW and given.pop("clock", None):
            given["monotonic"] = True
        if constructor is None or not given.keys() <= signature(constructor).parameters.keys():
            raise UsageError(f"a scenario cannot have the event {event.stem.removeprefix('ext:')}")
        words = [nodes, *(f"{key}={self._write_value(value)}" for key, value in given.items())]
        return f"demi.{name}({', '.join(words)})"

    def _write_load(self, event: External) -> str:
        given = arguments_of(event)
        server = self._write_value(given.get("server"))
        if event.label == FILL:
            pause = f", pause={given['pause']:.3g}" if given["pause"] else ""
            return f"run.write_many({given['writes']}, on={server}{pause})"
        if event.label == REQUEST:
            return f"run.request({_quote(given['kind'])}, on={server})"
        return "run.burst()" if event.label == BURST else f"run.pause_clients({given['seconds']:g})"


class _StepWriter(_EventWriter):
    """Writes a list of steps. A server gets a variable when it is first needed in a role."""

    def __init__(self, steps: StepList) -> None:
        super().__init__()
        self._steps = steps
        self._leader = ""
        self._former: dict[str, str] = {}
        """The variables that servers had before the roles last changed."""
        self._by_group: dict[str, dict[str, str]] = {}
        self._faults: tuple[Fault, ...] = ()
        self._counts = Counter[str]()
        self._has_roles_from_steps = False

    def write(self) -> Iterator[str]:
        start = self._steps.start
        steps = self._steps.steps
        has_steady_clients = self._steps.has_steady_clients
        # A line or a message may come only once, and a later beginning would miss it.
        offset = 0.0 if begins_with_event(self._steps) else LONGEST_OFFSET_SECONDS
        latest = f", {start.seconds + offset:.3g}" if offset and has_steady_clients else ""
        yield f"yield run.age({start.seconds:.3g}{latest})"
        if not has_steady_clients:
            yield "yield run.rest_clients()"
            if offset:
                yield f"yield run.seconds(0, {offset:g})"
        if start.leader and not has_steady_clients:
            yield from self._bind_leader(start.leader)
        yield from self._write_delays()
        for index, (earlier, step) in enumerate(pairwise([start, *steps])):
            gap = measure_gap(earlier, step)
            later = steps[index + 1 :]
            if isinstance(step, WaitStep):
                yield from self._write_wait(earlier, step, later)
            elif not (isinstance(earlier, OperationStep) and awaits_message(step)):
                yield from self._write_gap(gap)
            if isinstance(step, OperationStep):
                yield from self._write_operation(step, later[0] if later else None)
            elif step.group == CLIENTS_RETURN:
                yield "yield run.resume_clients()"
            elif isinstance(step, InjectionStep):
                yield from self._write_injection(step, gap)
            elif isinstance(step, RoleStep):
                yield from self._write_roles(step)
        yield from self._write_gap(measure_gap([start, *steps][-1], self._steps.end))

    def _write_wait(self, earlier: Step, step: WaitStep, later: Sequence[Step]) -> Iterator[str]:
        is_recorded = step.trigger is not None and step.trigger.step > 0
        if step.trigger is None or not is_recorded:
            gap = max(0.0, measure_gap(earlier, step))
            yield from self._write_event_wait(step, gap + step.patience)
            return
        if step.trigger.pause:
            yield from self._write_gap(step.began - earlier.seconds)
        for trigger in step.trigger.earlier:
            yield from self._write_trigger(trigger, trigger.patience)
            yield from self._write_gap(trigger.after.delay.seconds)
        yield from self._write_recorded_wait(step, step.trigger, later)

    def _write_roles(self, step: RoleStep) -> Iterator[str]:
        if step.awaits_recovery:
            yield "yield run.recovery()"
        self._has_roles_from_steps = False
        if step.leader:
            yield from self._bind_leader(step.leader)

    def _write_delays(self) -> Iterator[str]:
        for *link, label in self._steps.late:
            for node in filter(None, link):
                yield from self._bind(node)
            yield f"yield run.delay({_quote(label)}, {', '.join(map(self._write_value, link))})"

    def _write_gap(self, seconds: float) -> Iterator[str]:
        has_steady_clients = self._steps.has_steady_clients
        least, most = STEADY_FACTORS if has_steady_clients else LISTED_FACTORS
        shortest = TOGETHER_SECONDS if has_steady_clients else INSTANT_SECONDS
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

    def _write_trigger(self, trigger: Trigger, patience: float) -> Iterator[str]:
        awaited = trigger.after
        if isinstance(awaited, AtStep):
            nth = f", {awaited.nth}" if awaited.nth > 1 else ""
            within = max(patience, STEP_PATIENCE_SECONDS)
            yield f"yield run.step({_quote(awaited.kind)}{nth}, within={within:.3g}, required=False)"
            self._has_roles_from_steps = True
        elif isinstance(awaited, AtEvent):
            within = max(patience, FIRST_TRIGGER_SECONDS)
            yield self._wait_for(awaited, within, is_required=True)
        else:
            yield from self._write_election(trigger.actor, patience)

    def _write_recorded_wait(
        self, step: WaitStep, trigger: Trigger, later: Sequence[Step]
    ) -> Iterator[str]:
        yield from self._write_trigger(trigger, step.patience)
        if isinstance(trigger.after, AtElection):
            return
        if trigger.after.delay.events:
            yield f"yield run.steps({trigger.after.delay.events})"
        if not (self._leader or self._has_roles_from_steps):
            return  # Without any roles, the servers keep their names.
        self._release()
        self._leader = self._leader and (later[0].leader if later else "")
        until_next = takewhile(lambda one: not isinstance(one, WaitStep), later)
        used = {server for one in until_next for server in _list_servers(one)} - {WORKLOAD_CLIENT}
        victim = self._steps.find_fallback_victim(step)
        if used - {trigger.source} or victim:  # The others are chosen apart from it.
            yield self._assign(trigger.actor, "actor", "run.actor()")
        if trigger.source in (*used, victim) and trigger.source:
            yield self._assign(trigger.source, "source", "run.source()")
        if victim not in ("", trigger.actor):
            yield from self._bind(victim)
            actor, other = self._variables[trigger.actor], self._variables[victim]
            yield "if run.has_missed():  # The cluster has settled, so the next fault hits its leader."
            yield f"    {actor}, {other} = {other}, {actor}"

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
        # After a longer gap the step comes by time, as in a variation. Waiting would prolong the faults.
        if step.follows and step.follows.sender and gap <= INSTANT_SECONDS:
            *link, kind = step.follows
            for node in link:
                yield from self._bind(node)
            for _ in range(step.count):
                yield self._wait_for(AtEvent(kind, tuple(link)), INSTANT_SECONDS)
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
