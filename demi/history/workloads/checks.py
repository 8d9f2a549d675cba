"""The checker of each kind of workload."""

from demi.history.workloads.checker import Checker
from demi.history.workloads.keys import KeysChecker
from demi.history.workloads.locks import LockChecker
from demi.history.workloads.queues import QueueChecker
from demi.history.workloads.registers import RegisterChecker
from demi.history.workloads.sets import LogChecker, SetChecker
from demi.history.workloads.transactions import TransactionChecker

CHECKERS: dict[str, type[Checker]] = {
    "set": SetChecker,
    "register": RegisterChecker,
    "keys": KeysChecker,
    "log": LogChecker,
    "queue": QueueChecker,
    "lock": LockChecker,
    "transactions": TransactionChecker,
}
