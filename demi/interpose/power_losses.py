"""Tell the simulated disk what a fault that cuts the power asks of it."""

from __future__ import annotations

from demi.core.events import External
from demi.faults import kinds
from demi.faults.arguments import arguments_of
from demi.faults.recognize import kind_of
from demi.machine.durability import Draw, PowerLoss


def read_power_loss(fault: External, draw: Draw) -> PowerLoss | None:
    """Return the power loss of a fault, or None if it has none. A torn write gets `draw`."""
    kind = kind_of(fault)
    if kind is None or not kind.loses_power:
        return None
    given = arguments_of(fault)
    return PowerLoss(
        draw if kind is kinds.TORN_WRITE else None,
        loses_names=kinds.LOSES_NAMES in given,
        keeps_unlinks=kinds.KEEPS_UNLINKS in given,
        keeps_only_sizes=kinds.KEEPS_ONLY_SIZES in given,
    )
