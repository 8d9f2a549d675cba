"""Pair the faults of a trace with their repairs, and count them as an engineer would."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from itertools import groupby
from typing import NamedTuple

from demi.core.clusters.client_lines import CHECK, LEFT_OUT, count_filled, list_compactors
from demi.core.events import BACKGROUND, BURST, DEPARTURE, FILL, QUIET, REQUEST, REST
from demi.core.locations import WORKLOAD_CLIENT
from demi.faults import kinds
from demi.faults.arguments import action_of, arguments_of, duration_of
from demi.faults.clusters.actions import ActionRun, ActionTracker
from demi.faults.clusters.load import REMOVE
from demi.faults.in_force import ends
from demi.faults.kinds import FaultKind, Role
from demi.faults.recognize import kind_of_entry
from demi.faults.sentences import describe
from demi.trace.model import Entry, Trace

_NOUNS = {
    kinds.TERMINATE: "orderly stop",
    kinds.MOVE: "new address",
    kinds.SEND_SIGNAL: "signal",
    kinds.CUT_ONE_WAY: "one-way cut",
    kinds.CRASH_STOP: "crash",
    kinds.DISK_FULL: "full disk",
    kinds.DAMAGE_FILE: "damaged file",
    **dict.fromkeys(kinds.POINTS, "fault point"),
    kinds.SKEW: "clock jump",
    kinds.DROP: "lost message",
    kinds.DUPLICATE: "duplicated message",
    kinds.PREEMPTION: "preemption",
}
_ISOLATIONS = {
    kinds.CUT: "{node} is isolated",
    kinds.SILENT_CUT: "{node} is isolated, and its packets are dropped",
    kinds.CUT_ONE_WAY: "the messages from {node} to the others are blocked",
}
_TOGETHER_SECONDS = 0.01
"""The cuts of an isolation may heal so far apart. It is a guess, well below the usual heartbeats."""
_NUMBERS = "no", "one", "two", "three", "four", "five", "six", "seven", "eight", "nine"


class FaultPeriod(NamedTuple):
    """A fault or an action. Steps are counted from 1."""

    kind: FaultKind
    nodes: tuple[str, ...]
    sentence: str
    noun: str
    step: int
    repair_step: int = 0
    """It is 0 if nothing repairs the fault."""
    seconds: float = 0.0
    """How long it lasts, if it ends by itself."""
    remark: str = ""


def find_faults(trace: Trace, servers: Sequence[str]) -> list[FaultPeriod]:
    """Return the faults of a run. The cuts that isolate one server together count as one."""
    found: list[FaultPeriod] = []
    unrepaired: list[int] = []
    actions = None
    for step, entry in enumerate(trace.entries, 1):
        kind = kind_of_entry(entry) if entry.is_external else None
        if kind is None or kind is kinds.TIME_PASSES:
            continue
        for index in [*unrepaired]:
            if ends(kind, entry.name.nodes, found[index].kind, found[index].nodes):
                found[index] = found[index]._replace(repair_step=step)
                unrepaired.remove(index)
        if kind.role in (Role.FAULT, Role.SCHEDULING):
            if kind.repair is not None:
                unrepaired.append(len(found))
            action = None
            if kind is kinds.ADMIN:
                actions = actions or iter(_follow_actions(trace))
                action = next(actions, None)
            found.append(_read_fault(entry, kind, step, action))
    return _join_isolations(trace, found, servers)


def _follow_actions(trace: Trace) -> list[ActionRun]:
    tracker = ActionTracker()
    for entry in trace.entries:
        if entry.is_external:
            tracker.note_external(entry.external())
        elif entry.log and entry.name.node == WORKLOAD_CLIENT:
            tracker.note_lines(entry.log)
    return tracker.runs


def _read_fault(entry: Entry, kind: FaultKind, step: int, action: ActionRun | None) -> FaultPeriod:
    external = entry.external()
    remark = ""
    if action is not None and action.server:
        external = replace(external, nodes=(action.server,))
    if action is not None and action.has_failed:
        remark = f"it {LEFT_OUT if action.status == LEFT_OUT else 'fails'}: {action.reason}"
    elif external.group.startswith(DEPARTURE):
        remark = "this departs from the scenario"
    noun = _NOUNS.get(kind, kind.name.replace("_", " "))
    sentence = describe(kind, external) or f"{noun} at {' and '.join(external.nodes)}"
    if kind is kinds.ADMIN:
        noun = f"{action_of(external)} action"
    if kind.logs_effect and entry.log:
        sentence += f" ({entry.log[-1]})"
    return FaultPeriod(
        kind, external.nodes, sentence, noun, step, 0, duration_of(external) or 0.0, remark
    )


def _are_together(trace: Trace, repairs: Sequence[int], servers: Sequence[str]) -> bool:
    """Return whether some repairs follow each other so closely that the servers cannot tell their order.

    A list of operations has orders for the client between them, and may let a few timers fire.
    """
    first = min(repairs)
    last = max(repairs)
    between = [entry for entry in trace.entries[first:last] if entry.name.label != REST]
    if len(between) < len(repairs):
        return True
    if not first or any({one.name.peer, one.name.node} <= {*servers} for one in between):
        return False
    began, ended = (max(one.time or 0.0 for one in trace.entries[:end]) for end in (first, last))
    return began > 0 and ended - began < _TOGETHER_SECONDS


def _join_isolations(
    trace: Trace, faults: Sequence[FaultPeriod], servers: Sequence[str]
) -> list[FaultPeriod]:
    joined = []
    # The faults of consecutive steps have the same distance between their step and their index.
    keys = [(fault.kind, fault.step - index) for index, fault in enumerate(faults)]
    for (kind, _), indexes in groupby(range(len(faults)), lambda index: keys[index]):
        cuts = [faults[index] for index in indexes]
        common = set(servers).intersection(*(cut.nodes for cut in cuts))
        repairs = [cut.repair_step for cut in cuts]
        if kind is kinds.CUT_ONE_WAY:  # Only the links that lead away from the server count.
            common.intersection_update(*(cut.nodes[:1] for cut in cuts))
        is_isolation = (
            kind in _ISOLATIONS
            and len(common) == 1
            and (len(cuts) > 1 or kind is not kinds.CUT_ONE_WAY)
            and {node for cut in cuts for node in cut.nodes} == set(servers)
            and _are_together(trace, repairs, servers)
        )
        if is_isolation:
            (node,) = common
            sentence = _ISOLATIONS[kind].format(node=node)
            cuts = [
                FaultPeriod(
                    kind,
                    (node,),
                    sentence,
                    "isolation",
                    cuts[0].step,
                    max(repairs),
                    remark=cuts[0].remark,
                )
            ]
        joined += cuts
    return joined


class Input(NamedTuple):
    """An input of a run. Steps are counted from 1."""

    step: int
    node: str
    label: str
    sentence: str


def list_inputs(trace: Trace) -> list[Input]:
    """Return the external events of a run that are no faults, repairs or actions.

    Fills that follow each other up to a compaction count as one, at the step of the last. Setting a fault
    point does not part them, since nothing happens until it strikes.
    """
    inputs: list[Input] = []
    writes = 0
    for step, entry in enumerate(trace.entries, 1):
        label = entry.name.label
        if not entry.is_external or label == REST:
            continue
        if label == FILL:
            if writes:
                inputs.pop()
            writes += count_filled(entry.log)
            inputs.append(Input(step, entry.name.node, label, _describe_fill(entry, writes)))
            writes = 0 if list_compactors(entry.log) else writes
        elif not writes or not (label == QUIET or kind_of_entry(entry) is kinds.DISK_POINT):
            writes = 0
            if kind_of_entry(entry) is None:
                inputs.append(Input(step, entry.name.node, label, _describe_input(entry)))
    return inputs


def _describe_fill(entry: Entry, writes: int) -> str:
    text = f"{writes:,} {'write' if writes == 1 else 'writes'}"
    match list_compactors(entry.log):
        case []:
            return text
        case [server]:
            return f"{text}; {server} compacts its files"
        case servers:
            return f"{text}; {join_words(servers)} compact their files"


def _describe_input(entry: Entry) -> str:
    if entry.name.label == BURST:
        return "a burst of further clients begins"
    if entry.name.label == REQUEST:
        arguments = arguments_of(entry.external())
        kind = str(arguments.get("kind"))
        what = {CHECK: "reads all data", REMOVE: "removes values"}.get(kind, f"begins one {kind}")
        return f"a further client of {arguments.get('server')} {what}"
    if entry.name.label == QUIET:
        seconds = arguments_of(entry.external()).get("seconds")
        return f"the clients take a break of {seconds} s" if seconds else "the clients resume"
    if entry.name.label == BACKGROUND:
        name = arguments_of(entry.external()).get("name")
        return f"the clients begin the background operation {name}"
    return f"{entry.name.node} gets the input {entry.name.label}"


def count_in_words(nouns: Sequence[str]) -> str:
    """Return `one pause and two crashes` for the noun of each fault."""
    parts = []
    for noun, number in Counter(nouns).items():
        ending = "es" if noun.endswith(("s", "sh")) else "s"
        word = _NUMBERS[number] if number < len(_NUMBERS) else number
        parts.append(f"{word} {noun if number == 1 else noun + ending}")
    return join_words(parts)


def join_words(parts: Sequence[str]) -> str:
    """Return `a, b and c`."""
    return " and ".join(filter(None, [", ".join(parts[:-1]), *parts[-1:]]))
