"""The inputs that tell a workload's clients what to do; `authoring/workloads/client/schedule.py` obeys them.

Apart from a burst, they have the label `REST`, so that they begin no episode and count as no fault.
"""

from __future__ import annotations

import json
from typing import Any, NamedTuple

from demi.core.client_lines import DO, LOAD, WAKE
from demi.core.events import BURST, REST, External, Kind
from demi.core.locations import WORKLOAD_CLIENT


class ListedOperation(NamedTuple):
    """An operation that a run is given. It has its own values, so that removing another leaves it alone."""

    client: str
    name: str
    arguments: tuple[Any, ...] = ()

    def to_input(self) -> External:
        return make_client_order(f"{DO} {json.dumps(self)}")


def make_client_order(order: str) -> External:
    return External(Kind.INJECT, (WORKLOAD_CLIENT,), REST, {"order": order})


def switch_load(load: str) -> External:
    """Return the input after which the operations are `GENERATED`, `LISTED` or only `PROBES`."""
    return make_client_order(f"{LOAD} {load}")


def set_alarm(seconds: float) -> External:
    """Return the input that makes the virtual clock stop after so long, even if no program waits for it."""
    return make_client_order(f"{WAKE} {seconds:.6f}")


def make_burst(rounds: int) -> External:
    return External(Kind.INJECT, (WORKLOAD_CLIENT,), BURST, {"rounds": rounds})
