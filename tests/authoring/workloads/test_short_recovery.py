"""The pauses of demi's own clients are no outage of a server."""

import pytest
from small_cluster import SmallCluster

import demi
from demi.core.target import as_target, configure

OUTAGE = "@target.scenario\ndef outage(run):\n  yield demi.crash('n3')\n  yield run.seconds(20)"


@pytest.mark.slow
@pytest.mark.needs("ptrace")
@pytest.mark.parametrize(("defects", "code"), [("", 0), ("gives_up", 1)])
def test_a_limit_below_the_period_blames_only_a_faulty_store(tmp_path, defects, code):
    cluster = SmallCluster(tmp_path)
    cluster.write_target(defects, OUTAGE, read="ops.dump", recovery=1, period=4)
    assert cluster.fuzz("-n 2 --no-minimize") == code
    assert ("nothing_lost/" if defects else "9 virtual seconds instead of 1") in cluster.text


@pytest.mark.slow
@pytest.mark.needs("ptrace")
def test_a_correct_maelstrom_node_passes_with_the_shortest_limit(tmp_path):
    options = "--workload echo --nemesis kill --recovery 1 -n 2 --no-minimize"
    (tmp_path / "node.py").write_text(
        "import json, sys\n"
        "for message in map(json.loads, sys.stdin):\n"
        "    body = message['body']\n"
        "    body |= {'type': body['type'] + '_ok', 'in_reply_to': body.pop('msg_id')}\n"
        "    print(json.dumps({'src': message['dest'], 'dest': message['src'], 'body': body}))\n"
    )
    assert (
        SmallCluster(tmp_path).fuzz(f"--command 'python3 -Su node.py' {options}", "maelstrom") == 0
    )


@pytest.mark.parametrize(
    ("operations", "recovery", "limit"),
    [
        (("add", "read"), 2, 5),
        (("add", "read"), 6, 6),
        (("enqueue", "dequeue"), 6, 13),
    ],
)
def test_only_too_short_a_limit_is_raised(operations, recovery, limit):
    write, read = operations
    commands = {write: "echo {value}", read: "echo"}
    target = as_target(demi.replicated("store", {"n1": "cat"}, recovery=recovery, **commands))
    checks = target.invariants(configure(target))
    limits = {check.name: getattr(check, "limit_seconds", 0) for check in checks}
    assert limits["available"] == limits["nothing_lost"] == limit
