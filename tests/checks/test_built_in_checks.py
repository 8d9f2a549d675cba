"""Each built-in invariant fires for a wrong program and passes its correct twin, under `demi fuzz`.

`PAIRS` has a row for each invariant and runtime, and `ELSEWHERE` names the tests that have such a pair
already. The wrong programs fail in most runs, so no row needs its seed.

POX is not packaged, so its rows run on a stub, and also on a checkout if `POX_HOME` names one.
"""

import functools
import json
import os
import re
import shlex
import shutil
from pathlib import Path
from typing import NamedTuple

import pytest
from costs import is_defined
from needs import POX_HOME, require

from tests.starter import run_demi
from tests.targets.sdn.test_pox import write_checkout

ROOT = Path(__file__).parents[2]
RING = "sdn --topology ring:3 --inputs ping:1 --count 3"
RUNTIMES = {
    "os-ken": f"{RING} --app with_os_ken.py",
    "Ryu": f"{RING} --app with_ryu.py",
    "Ryu under 1.3": f"{RING} --app with_ryu_1_3.py",
    "POX": f"{RING} --app {shlex.quote(str(POX_HOME / 'pox.py'))} --options with_pox",
    "stub of POX": f"{RING} --app checkout/pox.py --options with_pox",
    **{name: f"shops.py:{name}" for name in ("actors", "services", "threads", "processes")},
    **{f"journals of {name}": f"histories.py:{name}" for name in ("actors", "services", "threads")},
}
JOURNALS = tuple(name for name in RUNTIMES if name.startswith("journals"))
CONTROLLERS = "os-ken", "Ryu", "POX", "stub of POX"
UNDER_1_3 = "os-ken", "Ryu under 1.3"
SERVERS = "services", "threads", "processes"


class Pair(NamedTuple):
    """`wrong` and `correct` are variants of the files in `programs`."""

    invariant: str
    runtimes: tuple[str, ...]
    wrong: str
    correct: str
    options: str = ""


ISOLATE = """--policy '{"reach": [["h1", "h2"]], "isolate": [["h1", "h3"]]}'"""
WAYPOINT = """--policy '{"waypoint": [["h1", "h3", "s2"]]}'"""
ONE_FAILURE = (
    """--policy '{"reach": [["h1", "h2"]]}' --failures 1 --invariant Resilience --count 9"""
)
PAIRS = [
    Pair("crash", ("actors", *SERVERS), "crashes", "correct"),
    Pair("answered/deadlock", ("actors",), "stalls", "correct"),
    Pair("completed/deadlock", SERVERS, "stalls", "correct", "--ignore no_answer_lost"),
    Pair("no_answer_lost", SERVERS, "stalls", "correct", "--ignore completed"),
    Pair("no_call_cycle", SERVERS, "is called back", "correct"),
    Pair("tried_at_most", SERVERS, "repeats", "correct"),
    Pair("errors_have_causes", SERVERS, "fails", "correct"),
    Pair("compensated", SERVERS, "forgets", "correct"),
    Pair("conserved", SERVERS, "forgets", "correct", "--ignore compensated"),
    # The pairs of processes are those of the workloads, under `ELSEWHERE`.
    Pair("Linearizability", JOURNALS, "drops", "correct"),
    Pair("Transactions", JOURNALS, "drops, Transactions", "correct, Transactions"),
    Pair("crash", CONTROLLERS, "unknown switch, hub", "tree, hub", "--exceptions fail"),
    # With so many pings, the responses to circling packets keep any single one from getting far.
    Pair("BroadcastStorm", CONTROLLERS, "ring, hub", "tree, hub", "--count 20"),
    Pair("ForwardingLoop", CONTROLLERS, "ring", "tree"),
    Pair("BlackHole", CONTROLLERS, "dead port", "tree"),
    Pair("Reachability", CONTROLLERS, "wall", "tree", "--policy {} --ignore BlackHole"),
    Pair("Ping", CONTROLLERS, "wall, hub", "tree, hub", "--policy {}"),
    Pair("Isolation", CONTROLLERS, "tree", "wall", ISOLATE),
    Pair("Waypoint", CONTROLLERS, "shortcut", "tree", WAYPOINT),
    Pair("Resilience", CONTROLLERS, "tree", "two ways", ONE_FAILURE),
    Pair("EveryPacket", CONTROLLERS, "ring", "tree", "--headers --invariant EveryPacket"),
    Pair("Discovery", CONTROLLERS, "tree", "tree, probes", "--probes 2 --settle 3 --count 1"),
    Pair("ControllerMap", CONTROLLERS, "tree, forgets a link", "tree", "--maps 1 --settle 3"),
    Pair("Correspondence", CONTROLLERS, "tree, miscounts", "tree", "--believes"),
    Pair("MemoryGrowth", CONTROLLERS, "tree, hub, leaks", "tree, hub", "--memory 300"),
    Pair("OrderDependent", UNDER_1_3, "tree, prefers the first", "tree", "--replay-orders 3"),
    Pair("Churn", UNDER_1_3, "tree, wavers", "tree", "--eventual 5 --count 1"),
]
WORKLOADS = "authoring/workloads/test_workloads.py"
STORE = (
    f"{WORKLOADS}::test_a_planted_defect_is_found",
    f"{WORKLOADS}::test_the_correct_store_passes",
)
ELSEWHERE = {
    **dict.fromkeys(
        ("available", "nothing_lost", "consistent", "Linearizability", "Transactions"), STORE
    ),
    "replicas_agree": (
        "fuzzer/incidents/test_replicas.py::test_only_its_own_state_shows_that_a_backup_is_wrong",
    ),
    "failover": (
        "authoring/workloads/test_actions.py::test_a_failover_is_late_only_in_a_cluster_that_was_well",
    ),
    "Serial": (
        "history/test_serial_inputs.py::test_a_lost_addition_is_found_and_repeats",
        "history/test_serial_inputs.py::test_a_right_system_is_clean",
        "racing/test_entrances.py::test_inside_demi",
        "racing/test_entrances.py::test_as_processes",
    ),
    "one_effect": (
        "authoring/test_one_effect.py::test_equal_requests_have_one_effect",
        "authoring/test_one_effect.py::test_threads_are_followed_too",
        "authoring/test_one_effect.py::test_processes_are_followed_while_they_ask_a_store",
    ),
    "assertion": (
        "authoring/test_assertions.py::test_a_false_always_is_a_violation_with_its_line",
    ),
    "command": ("authoring/test_assertions.py::test_a_command_that_always_fails_is_named",),
    "logged_error": (
        "fuzzer/test_instrumentation.py"
        "::test_an_error_that_is_only_logged_is_possible_unless_ordinary_runs_log_one",
    ),
    "threads_end": (
        "fuzzer/test_instrumentation.py::test_a_hang_is_possible_without_an_obligation",
    ),
    "scripts_end": (
        "render/test_client_story.py::test_a_hang_names_the_fault_and_where_a_task_awaits",
    ),
    "ModelTooSmall": (
        "interpose/test_service_model.py::test_a_model_that_lacks_an_outcome_is_too_small",
    ),
    "Resilience": ("targets/sdn/test_resilience.py::test_the_groups_work_under_a_controller",),
    "BroadcastEcho": ("targets/sdn/test_like_real_networks.py::test_a_broadcast_must_not_return",),
    "Agreement": ("targets/sdn/test_scl.py::test_the_three_designs",),
    "Installed": ("targets/sdn/test_scl.py::test_the_three_designs",),
    "Responsive": ("targets/sdn/test_scl.py::test_the_three_designs",),
    "Awareness": (
        "test_traces.py::test_a_network_replays",
        "targets/sdn/test_cases.py::test_without_the_defect_nothing_breaks",
    ),
}
NO_CHECKS = {"services_ready", "database", "register", "kv", "queue", "set", "counter", "lock"}
"""These are named like invariants: the wait for a start, and the models of histories."""


@pytest.fixture(scope="module")
def fuzz(tmp_path_factory):
    """Several rows have the same twin, which is searched once."""
    return functools.cache(functools.partial(run_fuzz, tmp_path_factory))


def run_fuzz(folders, runtime, program, options):
    folder = folders.mktemp("check") / "project"
    shutil.copytree(Path(__file__).with_name("programs"), folder)
    write_checkout(folder)
    as_ryu = (
        (folder / "with_os_ken.py").read_text().replace("os_ken", "ryu").replace("OSKen", "Ryu")
    )
    (folder / "with_ryu_1_3.py").write_text(as_ryu)
    (folder / "chosen.py").write_text(f"NAME = {program!r}\n")
    line = f"--json fuzz {RUNTIMES[runtime]} {options} --seed 1 -j 1 --no-minimize"
    environment = {name: text for name, text in os.environ.items() if not name.startswith("DEMI_")}
    return run_demi(shlex.split(line), folder, environment)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("pair", "runtime"),
    [(pair, runtime) for pair in PAIRS for runtime in pair.runtimes],
    ids=lambda value: getattr(value, "invariant", value),
)
def test_it_fires_and_its_twin_passes(pair, runtime, fuzz):
    if runtime == "processes":
        require("ptrace")
    if runtime == "POX":
        require("pox")
    if RUNTIMES[runtime].startswith("sdn"):
        pytest.importorskip("os_ken")
    wrong = fuzz(runtime, pair.wrong, f"{pair.options} -n 10")
    found = [json.loads(line).get("fingerprint") or "" for line in wrong.stdout.splitlines()]
    assert any(one.startswith(pair.invariant) for one in found), wrong.stdout + wrong.stderr
    assert wrong.returncode == 1
    correct = fuzz(runtime, pair.correct, f"{pair.options} -n 2")
    assert correct.returncode == 0, correct.stdout + correct.stderr


@pytest.mark.slow
@pytest.mark.parametrize("option", ["--replay-orders 3", "--eventual 5"])
@pytest.mark.parametrize("runtime", ["Ryu", "stub of POX"])
def test_a_check_that_cannot_read_openflow_1_0_is_refused(runtime, option, fuzz):
    pytest.importorskip("os_ken")
    done = fuzz(runtime, "tree", f"{option} -n 1")
    assert done.returncode == 2 and "speaks OpenFlow 1.0" in done.stdout, done.stdout


def test_no_built_in_invariant_lacks_a_row():
    folders = "demi/authoring", "demi/history", "targets/sdn/check", "targets/sdn/resilience"
    source = "".join(
        file.read_text("utf-8") for top in folders for file in (ROOT / top).rglob("*.py")
    )
    names = re.findall(
        r'(?:\n    name(?:: str)? = |\b(?:Rule|Eventually|Property)\(\s*)"(\w+)"', source
    )
    assert {"BroadcastStorm", "no_call_cycle"} <= set(names), (
        "the pattern no longer finds invariants"
    )
    assert not set(names) - {pair.invariant for pair in PAIRS} - set(ELSEWHERE) - NO_CHECKS
    tests = [test for group in ELSEWHERE.values() for test in group]
    assert [test for test in tests if not is_defined(ROOT / "tests", test)] == []
