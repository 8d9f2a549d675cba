"""The built-in kinds of workload, and the checker of any workload."""

from __future__ import annotations

from collections.abc import Sequence

from demi.authoring.workloads.client.generators import (
    DRAIN_ROUNDS,
    generate_lock,
    generate_log,
    generate_queue,
    generate_registers,
    generate_set,
    generate_transactions,
)
from demi.authoring.workloads.client.stale_keys import generate_stale_keys
from demi.authoring.workloads.workload import BuiltInWorkload, OperationKind, Traits, Workload
from demi.core.clusters.client_lines import VERSIONS, is_read_only
from demi.core.clusters.effects import (
    ACQUIRES,
    CONSUMES,
    ENQUEUES,
    INSERTS,
    REMOVES,
    TRANSACTS,
    WRITES_KEY,
)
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
_INSERTS_VALUE = OperationKind(("value",), effect=INSERTS)
_RETURNS_VALUES = OperationKind(result="values")
_ON_KEYS = {
    "write": OperationKind(("key", "value"), effect=WRITES_KEY),
    "read": OperationKind(("key",), VERSIONS),
}
KINDS = {
    "set": BuiltInWorkload(
        {"add": _INSERTS_VALUE, "read": _RETURNS_VALUES}, generate_set, SetChecker
    ),
    "register": BuiltInWorkload(_ON_KEYS, generate_registers, RegisterChecker),
    "keys": BuiltInWorkload(_ON_KEYS, generate_stale_keys, KeysChecker),
    "log": BuiltInWorkload(
        {"append": _INSERTS_VALUE, "read": _RETURNS_VALUES}, generate_log, LogChecker
    ),
    "queue": BuiltInWorkload(
        {
            "enqueue": OperationKind(("value",), effect=ENQUEUES),
            "dequeue": OperationKind(result="value", effect=CONSUMES),
        },
        generate_queue,
        QueueChecker,
        traits=Traits(may_hide_values=True, retry_rounds=DRAIN_ROUNDS),
    ),
    "lock": BuiltInWorkload(
        {"acquire": OperationKind(result="decision", effect=ACQUIRES), "release": OperationKind()},
        generate_lock,
        LockChecker,
        is_concurrent=False,  # Its operations need not tell two clients of one server apart.
        # A lock may forget everything, and may end with the connection of its holder.
        traits=Traits(keeps_data=False, has_dependent_operations=True, can_renew=False),
    ),
    "transactions": BuiltInWorkload(
        {"transact": OperationKind(("steps",), "steps", TRANSACTS)},
        generate_transactions,
        TransactionChecker,
    ),
}
WITH_REMOVALS = {
    "set": BuiltInWorkload(
        {**KINDS["set"].operations, "remove": OperationKind(("value",), effect=REMOVES)},
        generate_set,
        SetChecker,
    ),
    "register": BuiltInWorkload(
        {**_ON_KEYS, "remove": OperationKind(("key",), effect=REMOVES)},
        generate_registers,
        RegisterChecker,
    ),
}


def rests_writers(workload: Workload) -> bool:
    """Without an operation that only reads, `eventually` would see nothing during a rest."""
    return workload.eventually is not None and any(map(is_read_only, workload.operations))


def make_checker(workload: Workload, servers: Sequence[str], promises: Promises) -> Checker:
    """Return the checker for one run. The built-in ones are classes, which read each operation only once."""
    if isinstance(workload.check, type) and issubclass(workload.check, Checker):
        return workload.check(servers, promises)
    make = SettlingChecker if rests_writers(workload) else FunctionChecker
    return make(servers, promises, [*workload.operations], workload.check, workload.eventually)
