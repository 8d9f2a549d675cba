"""What the operations of a workload do, as the row of that workload declares it.

Users' workloads have names too, so only a workload's generator and checker may go by an operation's name.
The client has a copy of this file, so it imports only the standard library.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from demi.core.clusters.client_lines import SETUP, is_read_only

ONLY_READS = "reads"
CHANGES_STATE = "changes"
"""Nothing more is known, as of every operation of a user's workload that does not only read."""
WRITES_KEY = "writes a key"
INSERTS = "inserts"
REMOVES = "removes"
"""It takes the value that it is given out of a set."""
ENQUEUES = "enqueues"
CONSUMES = "consumes"
"""It returns what others have written, and can succeed on a server that accepts no writes."""
ACQUIRES = "acquires"
TRANSACTS = "transacts"

_ASSUMED_EFFECTS = {
    "write": WRITES_KEY,
    "add": INSERTS,
    "append": INSERTS,
    "remove": REMOVES,
    "enqueue": ENQUEUES,
    "dequeue": CONSUMES,
    "poll": CONSUMES,
    "acquire": ACQUIRES,
    "transact": TRANSACTS,
}
"""Part of the trace format: traces up to release 0.9.0 state no effects, so these hold unless stated."""


def find_plain_effect(operation: str) -> str:
    """Return the effect of an operation for which its workload declares none."""
    return ONLY_READS if is_read_only(operation) else CHANGES_STATE


class Effects(NamedTuple):
    """The effect of each operation of one workload. `stated` has those that a trace's header must state."""

    stated: tuple[tuple[str, str], ...] = ()

    @classmethod
    def from_declared(cls, declared: Mapping[str, str]) -> Effects:
        assumed = cls()
        return cls(tuple(pair for pair in declared.items() if assumed.find(pair[0]) != pair[1]))

    def find(self, operation: str) -> str:
        for name, effect in self.stated:
            if name == operation:
                return effect
        return _ASSUMED_EFFECTS.get(operation) or find_plain_effect(operation)

    def is_write(self, operation: str) -> bool:
        """Return whether the success of an operation shows that its server accepts writes."""
        return operation != SETUP and self.find(operation) not in (ONLY_READS, CONSUMES)


UNSTATED_EFFECTS = Effects()
