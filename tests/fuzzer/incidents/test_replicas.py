"""`state=`, `background=` and `stale_reads=`, and failures that a good read or a fixed order used to hide."""

import pytest
from small_cluster import SmallCluster

from demi.authoring.workloads.client.comparison import describe_state
from demi.core.events import REST
from demi.history.workloads.relapses import SETTLING_READS, RelapseWatch
from demi.trace.codec import digest, load

on_processes = pytest.mark.needs("ptrace")


def outage_of(node, seconds=12):
    return f"@target.scenario\ndef outage(run):\n  yield demi.crash('{node}')\n  yield run.seconds({seconds})"


@pytest.fixture
def cluster(tmp_path):
    return SmallCluster(tmp_path)


@pytest.mark.slow
@on_processes
def test_only_its_own_state_shows_that_a_backup_is_wrong(cluster):
    cluster.write_target("gives_up", outage_of("n2"))
    assert cluster.fuzz() == 0 and "comparing the replicas" in cluster.text
    cluster.write_target("", outage_of("n2"), state="ops.dump")
    assert cluster.fuzz("-n 3") == 0 and "comparing the replicas" not in cluster.text
    cluster.plant("gives_up")
    assert cluster.fuzz() == 1
    (path,) = (cluster.folder / "traces").iterdir()
    violation = load(path).violation
    assert (violation.fingerprint, violation.detail.nodes) == (
        "replicas_agree/differ/hang",
        ("n2",),
    )
    first, second, third = (state for _, _, state in violation.detail.rows)
    assert second not in (first, third)
    assert cluster.demi("export 1 --to native -o native") == 0


@pytest.mark.slow
@on_processes
@pytest.mark.parametrize(
    ("options", "code", "text"),
    [
        ({"state": "ops.constant"}, 5, "state never changed"),
        ({"state": "ops.address", "startup": 15}, 2, "state never returned the same"),
        ({"background": "{'odd': ops.unknown}"}, 5, "odd never succeeded"),
    ],
)
def test_a_useless_operation_is_named(cluster, options, code, text):
    cluster.write_target("", outage_of("n2"), **options)
    assert cluster.fuzz("-n 2") == code and text in cluster.text


@pytest.mark.slow
@on_processes
def test_only_the_background_operation_that_matters_stays(cluster):
    background = "{'lease': ops.lease, 'listing': lambda host: ops.dump(host)}"
    body = """
    @target.scenario
    def restart(run):
        yield [demi.input("client", "demi_background", {"name": name}) for name in ("listing", "lease")]
        yield run.seconds(5)
        yield [demi.crash(name) for name in run.servers]
    """
    cluster.write_target("", body, background=background)
    assert cluster.fuzz() == 0
    cluster.plant("bad_lease")
    assert cluster.fuzz("-n 1") == 1
    (path,) = (cluster.folder / "traces").glob("*.min.jsonl")
    assert [
        entry.msg for entry in load(path) if entry.is_external and entry.name.label != REST
    ] == [
        {"name": "lease"},
        None,
        None,
    ]
    assert cluster.demi("export 1 --to native -o native") == 0
    assert "background client lease" in (cluster.folder / "native" / "README.md").read_text()


VARIED = """
import demi
import operations as ops

def store(name):
    start = "exec python3 -S store.py defects {%s} {n1} {n2} {n3}" % name
    return lambda disk, beat: ["sh", "-c", f"echo {disk} {beat} > defects; {start}"]

target = demi.replicated(
    "store", {name: store(name) for name in ("n1", "n2", "n3")}, add=ops.add, read=ops.read,
    faults=["crash"], recovery=10, period=2, timeout=1,
    settings={"disk": "durable", "beat": "calm"}, vary={"disk": ["volatile"], "beat": ["chatty"]},
)
"""


@pytest.mark.slow
@on_processes
def test_only_the_varied_setting_that_matters_stays(cluster):
    (cluster.folder / "target.py").write_text(VARIED + outage_of("n1", seconds=2))
    assert cluster.fuzz("-n 1") == 1
    assert [one["settings"] for one in cluster.messages if "settings" in one] == [
        {"disk": "volatile"}
    ]
    original, minimized = map(load, sorted((cluster.folder / "traces").iterdir()))
    assert (original.header.config["disk"], original.header.config["beat"]) == (
        "volatile",
        "chatty",
    )
    assert (minimized.header.config["disk"], minimized.header.config["beat"]) == (
        "volatile",
        "calm",
    )
    assert minimized.header.parent == digest(original)
    assert cluster.demi("replay 1") == 1
    assert cluster.demi("again -j 1") == 1


@pytest.mark.slow
@on_processes
@pytest.mark.parametrize(("defects", "code"), [("", 0), ("gives_up", 1), ("volatile", 1)])
def test_stale_reads_are_allowed_but_lost_keys_are_not(cluster, defects, code):
    operations = {"add": None, "write": "ops.put", "read": "ops.get"}
    cluster.write_target(defects, outage_of("n2"), stale_reads=True, **operations)
    assert cluster.fuzz("-n 2 --no-minimize") == code
    assert ("nothing_lost/missing on a server" in cluster.text) == bool(defects)


@pytest.mark.slow
@on_processes
@pytest.mark.parametrize(("defects", "code"), [("flickers", 1), ("", 0)])
def test_a_value_that_keeps_disappearing_is_lost(cluster, defects, code):
    body = outage_of("n1", 1) + "\n  yield run.repairs()\n  yield run.seconds(30)"
    cluster.write_target(defects, body)
    assert cluster.fuzz("-n 3 --no-minimize") == code
    assert ("nothing_lost/keeps disappearing" in cluster.text) == bool(defects)


def test_one_relapse_is_forgotten_before_a_time_limit_can_run():
    watch = RelapseWatch()
    for has_it in True, False, *[True] * SETTLING_READS:
        watch.note({1} if has_it else set(), [] if has_it else [1])
    assert watch.value == 1
    watch.note({1}, [])
    assert watch.value is None


@pytest.mark.slow
@on_processes
@pytest.mark.parametrize(("defects", "code"), [("", 0), ("volatile", 1)])
def test_a_long_stop_in_the_postfix_is_no_outage(cluster, defects, code):
    postfix = "[demi.crash('n1'), demi.Wait(seconds=30), demi.restart('n1')]"
    cluster.write_target(defects, faults=[], postfix=postfix, steps=1000)
    assert cluster.fuzz() == code
    assert ("nothing_lost/read, then lost" in cluster.text) == bool(defects)


BACKLOG = """
import socket, sys, time
link = socket.socket(type=socket.SOCK_DGRAM)
link.bind(("0.0.0.0", 7000))
if sys.argv[1] in ("any", "each"):
    latest = {}
    while True:
        data, sender = link.recvfrom(99)
        key = sender if sys.argv[1] == "each" else ""
        assert float(data) > latest.get(key, 0), "out of order"
        latest[key] = float(data)
time.sleep(float(sys.argv[2]))
while True:
    link.sendto(str(time.monotonic()).encode(), (sys.argv[1], 7000))
    time.sleep(1)
"""


@pytest.mark.slow
@on_processes
@pytest.mark.parametrize(("expects_order_of", "code"), [("any", 1), ("each", 0)])
def test_a_backlog_keeps_only_the_order_of_each_sender(cluster, expects_order_of, code):
    (cluster.folder / "node.py").write_text(BACKLOG)
    arguments = {"a": expects_order_of, "b": "{a} 0.2", "c": "{a} 0.7"}
    nodes = {name: f"python3 -S node.py {words}" for name, words in arguments.items()}
    (cluster.folder / "target.py").write_text(
        f"import demi\ntarget = demi.processes('backlog', {nodes})\n"
        "target.invariant(lambda view: None, name='true')\n"
        "@target.scenario\ndef pauses(run):\n  for _ in range(20):\n"
        "    yield from (demi.pause('a'), run.seconds(3, 5), demi.resume('a'), run.seconds(1))\n"
    )
    assert cluster.fuzz() == code


def test_equal_states_are_described_alike_and_long_ones_still_differ():
    assert describe_state({"b": {2, 1}, "a": (1,)}) == describe_state({"a": [1], "b": {1, 2}})
    assert describe_state([*range(100), 1]) != describe_state([*range(100), 2])
