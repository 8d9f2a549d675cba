"""The built-in kinds of workload, and the checker of any workload."""

from __future__ import annotations

from collections.abc import Sequence

from demi.authoring.workloads.client.generators import (
    generate_lock,
    generate_log,
    generate_queue,
    generate_registers,
    generate_set,
    generate_transactions,
)
from demi.authoring.workloads.client.stale_keys import generate_stale_keys
from demi.authoring.workloads.workload import OperationKind, Workload
from demi.core.clusters.client_lines import is_read_only
from demi.history.workloads.checker import Checker, Promises
from demi.history.workloads.functions import FunctionChecker
from demi.history.workloads.keys import KeysChecker
from demi.history.workloads.locks import LockChecker
from demi.history.workloads.queues import QueueChecker
from demi.history.workloads.registers import RegisterChecker
from demi.history.workloads.sets import LogChecker, SetChecker
from demi.history.workloads.settling import SettlingChecker
from demi.history.workloads.transactions import TransactionChecker

OWN_KIND = "own"
"""The kind of a workload that the user has written."""
_TAKES_VALUE = OperationKind(("value",))
_RETURNS_VALUES = OperationKind(result="values")
_ON_KEYS = {"write": OperationKind(("key", "value")), "read": OperationKind(("key",), "value")}
KINDS = {
    "set": Workload({"add": _TAKES_VALUE, "read": _RETURNS_VALUES}, generate_set, SetChecker),
    "register": Workload(_ON_KEYS, generate_registers, RegisterChecker),
    "keys": Workload(_ON_KEYS, generate_stale_keys, KeysChecker),
    "log": Workload({"append": _TAKES_VALUE, "read": _RETURNS_VALUES}, generate_log, LogChecker),
    "queue": Workload(
        {"enqueue": _TAKES_VALUE, "dequeue": OperationKind(result="value")},
        generate_queue,
        QueueChecker,
    ),
    "lock": Workload(
        {"acquire": OperationKind(result="decision"), "release": OperationKind()},
        generate_lock,
        LockChecker,
        is_concurrent=False,  # Its operations need not tell two clients of one server apart.
    ),
    "transactions": Workload(
        {"transact": OperationKind(("steps",), "steps")}, generate_transactions, TransactionChecker
    ),
}
SET_WITH_REMOVALS = Workload(
    {**KINDS["set"].operations, "remove": _TAKES_VALUE}, generate_set, SetChecker
)


def rests_writers(workload: Workload) -> bool:
    """Without an operation that only reads, `eventually` would see nothing during a rest."""
    return workload.eventually is not None and any(map(is_read_only, workload.operations))


def make_checker(workload: Workload, servers: Sequence[str], promises: Promises) -> Checker:
    """Return the checker for one run. The built-in ones are classes, which read each operation only once."""
    if isinstance(workload.check, type) and issubclass(workload.check, Checker):
        return workload.check(servers, promises)
    make = SettlingChecker if rests_writers(workload) else FunctionChecker
    return make(servers, promises, [*workload.operations], workload.check, workload.eventually)
