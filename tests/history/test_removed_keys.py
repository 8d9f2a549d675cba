"""A removed key of a register must not return, and may be absent."""

import pytest

from demi.core.invariant import REMOVED_THEN_READ
from demi.history.workloads.checker import Promises
from demi.history.workloads.registers import RegisterChecker

WRITE = 'write("k5003", 7) ok'
REMOVE, UNKNOWN, REFUSED = (f'remove("k5003") {end}' for end in ("ok", "unknown: x", "fails: x"))
PRESENT, ABSENT = 'read("k5003") ok: 7', 'read("k5003") ok: null'


def find_anomaly(*lines):
    """A line without a client is a whole call of n1."""
    checker = RegisterChecker(["n1", "n2"], Promises())
    for line in lines:
        if line.startswith("n2"):
            checker.add_line(line)
        else:
            checker.add_line(f"n1 {line.partition(')')[0]}) begins")
            checker.add_line(f"n1 {line}")
    return checker.anomaly.key if checker.anomaly else ""


@pytest.mark.parametrize(
    ("lines", "key"),
    [
        ([WRITE, PRESENT, REMOVE, ABSENT], ""),
        ([WRITE, REMOVE, ABSENT, PRESENT], REMOVED_THEN_READ),
        ([WRITE, ABSENT], "register"),
        ([WRITE, UNKNOWN, PRESENT, ABSENT], ""),
        ([WRITE, UNKNOWN, ABSENT, PRESENT], REMOVED_THEN_READ),
        ([WRITE, REFUSED, PRESENT], ""),
        ([WRITE, REFUSED, ABSENT], "register"),
        ([WRITE, 'n2 read("k5003") begins', REMOVE, f"n2 {PRESENT}"], ""),
        ([WRITE, 'n2 remove("k5003") begins', PRESENT, ABSENT, f"n2 {REMOVE}"], ""),
        ([WRITE, 'n2 remove("k5003") begins', ABSENT, PRESENT], REMOVED_THEN_READ),
        (['n2 read("k5003") begins', WRITE, UNKNOWN, f"n2 {ABSENT}", PRESENT], ""),
        ([REMOVE, WRITE, PRESENT], ""),
        ([REMOVE, WRITE, ABSENT], "register"),
        ([UNKNOWN, ABSENT, WRITE, PRESENT], ""),
        (['write("k5003", 7) unknown: x', REMOVE, PRESENT], ""),
    ],
)
def test_a_history_with_a_removal_gets_its_verdict(lines, key):
    assert find_anomaly(*lines) == key
