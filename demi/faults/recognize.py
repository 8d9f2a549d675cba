"""Tell which row of the table an event belongs to, or that it is an input of the target.

The older faults have plain labels, such as `pause`, and an input may have the same one. Then
`External.is_input` decides. Whoever makes the event sets it, or else `resolve_name` does when the event is
offered to a world, and a trace stores it.
"""

from __future__ import annotations

from collections.abc import Container, Mapping, Sequence
from dataclasses import replace
from typing import Any, Protocol

from demi.core.events import INTERRUPT, QUIET, REST, External, Kind
from demi.core.target import Choice
from demi.core.world import SECONDS
from demi.faults import kinds
from demi.faults.kinds import BY_LABEL, BY_NAME, FaultKind, Role, Runtime, Scope

RELEASING_KINDS = kinds.RESUME, kinds.HEAL, kinds.HEAL_ONE_WAY
"""The repairs after which processes get the messages that have waited for them."""
_BY_EVENT = {kind.event: kind for kind in BY_NAME.values() if not (kind.label or kind.variant_of)}


def kind_of(external: External) -> FaultKind | None:
    """Return the row of an external event, or None for an input of the target."""
    if external.label:
        rows = BY_LABEL.get(external.label)
        if rows is None or external.is_input:
            return None
        given = external.args if isinstance(external.args, dict) else ()
        selected = (row for row in rows[1:] if all(name in given for name in row.selected_by))
        return next(selected, rows[0])
    if external.one_way:
        return kinds.CUT_ONE_WAY if external.kind == Kind.CUT else kinds.HEAL_ONE_WAY
    return kinds.SILENT_CUT if external.is_silent else _BY_EVENT[external.kind]


def kind_of_choice(choice: Choice) -> FaultKind | None:
    """Return the kind of fault after which a choice of a target is named, if any."""
    kind = None if choice.is_input else BY_NAME.get(choice.name.removeprefix(kinds.PREFIX))
    return kind if kind is not None and kind.effect else None


def with_distinct_name(choice: Choice, inputs: Container[str]) -> Choice:
    """Rename the choice of a fault if an input has its name, since a trace finds a choice by its name."""
    is_shadowed = choice.name in inputs and kind_of_choice(choice) is not None
    return replace(choice, name=f"{kinds.PREFIX}{choice.name}") if is_shadowed else choice


def has_label_of_fault(external: External) -> bool:
    """Return whether some row has the label of an event, which may still be an input."""
    return external.label in BY_LABEL


def is_supported(external: External, runtime: Runtime) -> bool:
    """Return whether an event is of a kind that a runtime has. It has all kinds of one label or none."""
    kind = kind_of(external)
    if kind is None:
        return False
    return runtime in (BY_LABEL[kind.label][0] if kind.label else kind).runtimes


def supported_labels(runtime: Runtime) -> list[str]:
    """Return the labels of the kinds that a runtime has."""
    return [label for label, (kind, *_) in BY_LABEL.items() if runtime in kind.runtimes]


def resolve_name(external: External, runtime: Runtime, inputs: Container[str]) -> External:
    """Decide whether an event with the label of a fault is one of a target's `inputs`.

    It is, unless it was made as a fault that the runtime has. Without an input of that name there is
    nothing to decide, and `is_input` is left open, so that a trace does not store it.
    """
    if not has_label_of_fault(external) or external.is_input:
        return external
    if external.label not in inputs or len(external.nodes) != 1:
        return external if external.is_input is None else replace(external, is_input=None)
    if external.is_input is False and is_supported(external, runtime):
        return external
    return replace(external, is_input=True)


# ---- questions about an event


def is_request(external: External) -> bool:
    """Return whether an event gives the program work."""
    return kind_of(external) is None and external.label not in (REST, QUIET)


def needs_message(external: External) -> bool:
    """Return whether a fault is possible only while a message is in flight on its link."""
    return external.kind in (Kind.DROP, Kind.DUPLICATE)


def is_fault(external: External) -> bool:
    """Return whether an event begins a fault, unlike a repair or a mere change of the schedule."""
    kind = kind_of(external)
    return kind is not None and kind.role is Role.FAULT


def is_repair(external: External) -> bool:
    """Return whether an event ends a fault."""
    kind = kind_of(external)
    return kind is not None and kind.role is Role.REPAIR


def is_disturbance(external: External) -> bool:
    """Return whether an event begins or ends something for which the system may need time.

    That is any fault, repair or start, and a change of the schedule that lasts for some seconds.
    """
    kind = kind_of(external)
    if kind is None:
        return False
    return kind.role is not Role.SCHEDULING or (kind.is_timed and SECONDS in external.args)


def is_interrupt(external: External) -> bool:
    """Return whether an event acts on the threads or the event loop of a node, as a preemption does."""
    return external.label == INTERRUPT and not external.is_input


def passes_time(external: External | None) -> bool:
    """Return whether an event stands for a series of timers."""
    return external is not None and kind_of(external) is kinds.TIME_PASSES


def stops_node(external: External) -> bool:
    """Return whether the node of an event is down after it."""
    kind = kind_of(external)
    return kind is not None and kind.stops_node


def changes_disk(external: External) -> bool:
    """Return whether an event stops a node and takes something from its disk."""
    kind = kind_of(external)
    return kind is not None and bool(kind.disk)


def needs_syncs(external: External) -> bool:
    """Return whether the effect of an event depends on what its node has synced, as for a failed sync."""
    kind = kind_of(external)
    if kind is kinds.DISK_POINT:
        return isinstance(external.args, Mapping) and external.args.get("effect") == "EIO"
    return kind is kinds.DISK_ERROR or changes_disk(external)


# ---- stored events


class StoredEvent(Protocol):
    """What the table needs of an entry of a trace."""

    @property
    def is_external(self) -> bool: ...

    @property
    def out(self) -> Sequence[str]: ...

    @property
    def armed(self) -> Sequence[str]: ...

    @property
    def delta(self) -> Mapping[str, Any]: ...

    def external(self) -> External: ...


def kind_of_entry(entry: StoredEvent) -> FaultKind | None:
    """Return the row of a trace's entry, or None for a message, a timer or an input. It needs no target."""
    if not entry.is_external:
        return None
    external = entry.external()
    kind = kind_of(external)
    if kind is not None and kind.stored_label and external.is_input is None:
        return kind if _could_be(kind, external, entry) else None
    return kind


def _could_be(kind: FaultKind, external: External, entry: StoredEvent) -> bool:
    """Return whether an entry has the nodes, arguments and effects of a kind.

    Releases up to 0.5.0 did not store that an input with the label of a fault was an input.
    """
    if kind.scope is not Scope.NODE:
        return len(external.nodes) == 2
    if kind.selected_by:
        return True
    given = external.args or {}
    if not isinstance(given, dict) or not given.keys() <= {*kind.arguments}:
        return False
    if kind in (kinds.DAMAGE_FILE, kinds.CONNECTION_FAULT) and not given:
        return False
    if kind.stops_node:
        return entry.delta in ({}, {"up": False})
    may_run_program = bool(given) or kind is kinds.RESUME
    return bool(external.group) or may_run_program or not (entry.out or entry.armed or entry.delta)
