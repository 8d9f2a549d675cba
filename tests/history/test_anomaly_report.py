"""An anomaly has its usual name, and a lost append is not taken for a cycle."""

import json

import pytest

from demi.history.workloads.checker import Promises
from demi.history.workloads.transactions import MAX_UNDECIDED_COMMITS, TransactionChecker

STRONG = "strong-snapshot-isolation"


def check(history, level="serializable"):
    """`ax1` appends 1 to x, and `rx12` reads [1, 2]. `|` means concurrently, and `;` sequentially."""
    checker = TransactionChecker(["db"], Promises(level=level))
    for group in history.split(";"):
        ends = []
        for number, words in enumerate(group.split("|"), 2):
            steps = [
                ["append", key, int(values[0])] if verb == "a" else ["r", key, [*map(int, values)]]
                for verb, key, *values in words.split()
            ]
            asked = [[verb, key, None if verb == "r" else value] for verb, key, value in steps]
            call = f"db+{number} transact({json.dumps(asked)})"
            checker.add_line(f"{call} begins")
            ends.append(f"{call} ok: {json.dumps(steps)}")
        for line in ends:
            checker.add_line(line)
    return checker


@pytest.mark.parametrize(
    ("history", "level", "name"),
    [
        ("rx ay1 | ry ax2", "serializable", "Write skew"),
        ("rx ay1 | ry ax2", STRONG, None),
        ("ax1; rx", STRONG, "Stale read"),
        ("ax1; rx", "snapshot-isolation", None),
        ("ax1 | rx", STRONG, None),
        ("ax1; ax2; rx21", STRONG, "Real-time violation"),
        ("rx ax1 | rx ax2", "serializable", "Lost update"),
        ("rx ax1 | rx ax2", STRONG, "Lost update"),
        ("ax1 | rx ax2; rx12", "snapshot-isolation", "Lost update"),
        ("ax1 | rx rx1", "serializable", "Non-repeatable read"),
        ("ax1 ay2 | rx ry2", "serializable", "Read skew"),
        ("ax1 | ay2 | rx1 ry | rx ry2", "serializable", "Long fork"),
        ("ax1 | rx1 ry | rx ay2", "serializable", "Anti-dependency cycle"),
        ("ax1 ay2 | ax3 ay4; rx13 ry42", "read-committed", "Write cycle"),
        ("ax1 ry2 | ay2 rx1", "read-committed", "Circular information flow"),
        ("ax1 | ax2; rx12; rx21", "read-committed", "Incompatible orders"),
        ("ax1; rx1; ax2; rx2", "read-committed", "Lost append"),
        ("ax1; rx11", "read-committed", "Duplicate append"),
    ],
)
def test_each_anomaly_has_its_usual_name(history, level, name):
    found = check(history, level).anomaly
    assert (found and found.text.partition(":")[0]) == name


def test_an_order_of_appends_cites_the_read_that_has_shown_it():
    found = check("ax1 ax2 ax3; ax4 ay6 | rx123 ax5; rx12345").anomaly
    assert found.rows == (
        ("T1", "db+2", "append 4 to x (+1 on other keys)"),
        ("T2", "db+3", "read x = [... 2 3], append 5 to x"),
        ("T3", "db+2", "read x = [... 4 5]"),
        ("T1 < T2", "T3 read T1's 4 in x before T2's 5.", ""),
        ("T2 < T1", "T2 read x without T1's 4.", ""),
    )
    assert [one[:2] for one in found.evidence.causes] == [("db+2", 2), ("db+3", 1), ("db+2", 3)]


def test_a_stale_read_leaves_out_the_transactions_in_between():
    assert len(check("ax1; ry; ry; rx", STRONG).anomaly.evidence.causes) == 2


def test_a_lost_append_is_not_called_a_cycle():
    found = check("rx ax1; ax2 rx2").anomaly
    assert (found.key, found.evidence.values) == ("lost-append", (1, 2))


@pytest.mark.parametrize(
    ("sequel", "key"),
    [("; ax3 rx3", "lost-append"), ("; rx1", "G2"), ("; rz" * MAX_UNDECIDED_COMMITS, "G2")],
    ids=["replaced", "returns", "never read"],
)
def test_a_cycle_through_a_missing_append_waits_for_reads_but_never_passes(sequel, key):
    history = "ry ax1; rx ay2"
    waiting = check(history)
    assert waiting.anomaly is None and waiting.find_loss() is not None
    assert check(history + sequel).anomaly.key == key
