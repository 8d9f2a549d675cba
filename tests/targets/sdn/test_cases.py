"""The worked cases on real controllers: found, shrunk to no more inputs than STS published, replayed."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from demi.core.errors import TargetError
from demi.core.target import configure
from demi.fuzzer.plan import FuzzPlan
from demi.fuzzer.record import record_run
from demi.fuzzer.run import one_run
from demi.minimizer.driver import minimize
from demi.scheduler.execute import Subject
from demi.scheduler.replay import replay
from demi.targets.sdn import TARGET
from demi.trace.certificate import minimality
from demi.trace.model import Trace

pytest.importorskip("os_ken", reason="os-ken is an extra")
PUBLISHED = {  # inputs of STS's minimal sequence for a bug of that kind (SIGCOMM'14, table 1)
    "R1": 3,
    "R2": 3,
    "R4": 0,
    "premature-packet-in": 2,
    "memory-corruption": 2,
    "in-flight": 7,
    "discovery-loop": 18,
    "failover": 2,
    "overlapping-entries": 2,
    "load-balancer": 24,
    "timer-interleaving": 39,
    "null-pointer": 2,
    "thread-race": 2,
    "memory-leak": 30,
    "ghost-link": 3,
    "ghost-switch": 1,
    "order-dependent": 4,
    "tug-of-war": 4,
    "digest-gap": 5,
    "agent-restart": 2,
    "empty-table": 2,
    "fail-open": 3,
    "fail-closed": 2,
}
"""R2, the ghosts and those of SCL are no rows of theirs: that many inputs they take.  R4 needs none."""
OS_KEN = {"R4", "ghost-link", "ghost-switch"}  # its own defects
LONG_SEARCHES = {
    "agent-restart",
    "digest-gap",
    "discovery-loop",
    "fail-closed",
    "failover",
    "in-flight",
    "load-balancer",
    "memory-leak",
    "order-dependent",
}
"""Outside the soak, `tests/test_traces.py` replays these."""
QUICK = {"R4", "memory-corruption", "failover"}
CLEAN = [
    pytest.param(bug, marks=[pytest.mark.slow] * (bug not in QUICK)) for bug in sorted(PUBLISHED)
]
CASES = [
    pytest.param(bug, marks=[pytest.mark.soak] if bug in LONG_SEARCHES else [])
    for bug in sorted(PUBLISHED)
]


def found(bug: str, runs: int = 300) -> tuple[Subject, Trace]:
    """The first run of a hunt that shows the case."""
    config = configure(TARGET, bug)
    subject = Subject(TARGET, config)
    profile = TARGET.profile(config)
    wanted = TARGET.bugs[bug].finds
    plan = FuzzPlan(profile, profile.strategy, seed=1, steps=profile.steps, wanted=wanted)
    for number in range(runs):
        violation = one_run(subject, plan, number).violation
        if violation is not None and violation.fingerprint.startswith(wanted):
            return subject, record_run(subject, plan, number)
    raise AssertionError(f"{bug} not found in {runs} runs")


@pytest.mark.slow
@pytest.mark.parametrize("bug", CASES)
def test_a_case_is_found_shrunk_and_replayed(bug: str) -> None:
    subject, trace = found(bug)
    small = minimize(subject, trace).trace
    assert small.externals <= PUBLISHED[bug]
    assert small.violation is not None
    assert small.violation.fingerprint.startswith(TARGET.bugs[bug].finds)
    again = Subject(TARGET, dict(small.header.config))
    assert replay(again, small).divergence is None


@pytest.mark.slow
def test_controllers_that_never_rest_are_minimized_in_few_replays() -> None:
    subject, trace = found("tug-of-war")
    report = minimize(subject, trace)
    assert report.trace.externals == 4
    assert report.replays <= 60
    chosen = report.trace.footer.extra["chosen"]
    assert len([name for name in chosen if not name.startswith("ext:")]) == 1


@pytest.mark.slow
@pytest.mark.parametrize("bug", CLEAN)
def test_without_the_defect_nothing_breaks(bug: str) -> None:
    settings: dict[str, object] = {"variant": "mended" if bug in OS_KEN else "", "flaw": ""}
    if bug.startswith("fail-"):
        settings["options"] = f"{TARGET.bugs[bug].config['options']} --label"
    if bug in ("order-dependent", "tug-of-war"):
        settings["options"] = "--order sorted"
    if bug == "discovery-loop":
        settings["settle"] = 5.0  # without time the application only waits for what links there are
    config = configure(TARGET, bug, settings)
    subject = Subject(TARGET, config)
    profile = TARGET.profile(config)
    plan = FuzzPlan(profile, profile.strategy, seed=1, steps=profile.steps)
    assert [one_run(subject, plan, number).violation for number in range(2)] == [None, None]


@pytest.mark.slow
def test_of_a_storm_only_the_inputs_are_left_out() -> None:
    """Each of its hundreds of hops is needed; to say so of one after the other took half an hour."""
    settings = {"topology": "mesh:3", "count": 4, "storm": 100}
    subject = Subject(TARGET, configure(TARGET, "", settings))
    plan = FuzzPlan(TARGET.profile(subject.config), "random", seed=1, steps=2000)
    trace = record_run(subject, plan, 0)
    report = minimize(subject, trace)
    assert len(report.trace) > 200
    assert report.trace.chosen == ("ext:send(h1)#1",)
    assert report.trace.externals == 1
    assert minimality(report.trace) == "1-minimal"
    assert report.replays < 60
    assert report.refusals == (0, "")  # smaller networks lack a host that an input names
    judged = [entry.id for entry in report.trace.entries if "why" in entry.extra]
    assert judged == ["ext:send(h1)#1"]


def test_a_network_of_one_switch_has_the_usual_inputs_that_it_can_have() -> None:
    profile = TARGET.profile(configure(TARGET, "", {"topology": "single:3"}))
    assert [choice.name for choice in profile.choices] == ["send", "migrate"]


def test_every_case_has_its_row() -> None:
    assert set(PUBLISHED) == set(TARGET.bugs)


@pytest.mark.parametrize(
    ("settings", "said"),
    [
        ({"app": "lerning"}, "called 'lerning'"),
        ({"controller": "remote"}, "no controller 'remote'"),
        ({"topology": "ring:2"}, "ring needs a number from 3"),
        ({"topology": "single:0"}, "single needs 1"),
        ({"inputs": "sned:1"}, "no input 'sned'"),
        ({"inputs": "send:x"}, "the form name:weight"),
        ({"inputs": "send:-1"}, "the form name:weight"),
        ({"inputs": "send:1 send:2"}, "'send' is listed twice"),
        ({"inputs": "lose:1"}, "no input 'lose'"),
        ({"settle": -1.0}, "'settle' of sdn cannot be -1.0"),
        ({"settle": float("nan")}, "'settle' of sdn cannot be nan"),
        ({"eventual": float("inf")}, "'eventual' of sdn cannot be inf"),
        ({"storm": 0}, "'storm' of sdn cannot be 0"),
        ({"app": "mine.py"}, "file mine.py does not exist"),
        ({"app": "mine.yaml"}, "file mine.yaml does not exist"),
        ({"command": "controller --port 6653"}, "no placeholder for its port"),
        ({"controllers": 0}, "at least one controller"),
        ({"memory": 300, "controller": "black-box"}, "memory: demi cannot inspect"),
        ({"maps": 5.0, "command": "mine {port}"}, "maps: demi cannot inspect"),
        ({"topology": "nowhere.json"}, "cannot read it"),
        ({"policy": '{"isolate": [["h1", "h7"]]}'}, "unknown host 'h7'"),
    ],
)
def test_a_setting_that_cannot_be(settings: dict[str, object], said: str) -> None:
    with pytest.raises(TargetError, match=said):
        Subject(TARGET, configure(TARGET, "none", settings))


@pytest.mark.parametrize(
    ("policy", "said"),
    [
        (
            '{"isolate": [["h1", "h3"]], "reach": [["h1", "h3"]]}',
            "must reach h3 .reach. and must not",
        ),
        (
            '{"isolate": [["h1", "h3"]], "waypoint": [["h1", "h3", "s2"]]}',
            "h3 .waypoint. and must not",
        ),
        ('{"waypoint": [["h1", "h3", "s2"], ["h1", "h3", "s1"]]}', "through s2 and through s1"),
        ('{"isolate": [["h1", "h3"]], "isolate": []}', "'isolate' is listed twice"),
        ('{"isolate": [["h1", "h1"]]}', "two different hosts"),
        ('{"isolate": "h1"}', "must be a list of rules"),
    ],
)
def test_a_policy_that_cannot_be(policy: str, said: str) -> None:
    """Whichever rule won, the other would never be checked."""
    with pytest.raises(TargetError, match=said):
        TARGET.invariants(configure(TARGET, "none", {"policy": policy}))


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ('{"switches": {"s1": 1}, "hosts": {"h1": "x1"}}', "host h1 names an unknown switch 'x1'"),
        ('{"hosts": {"c7": "s1"}, "links": []}', "c7 contains 'c7', which is not a valid host"),
        ('{"hosts": {"h1": "s2"}, "links": [["s1", "s7"]]}', "no links lead from s2 to s1, s7"),
        ('{"hosts": {"h1": "s1"}, "links": [["s1"]]}', "must join two switches"),
        ("[]", "not describe a topology"),
        ("{", "not JSON"),
    ],
)
def test_a_topology_file_that_cannot_be(text: str, said: str, tmp_path: Path) -> None:
    path = tmp_path / "network.json"
    path.write_text(text, "utf-8")
    with pytest.raises(TargetError, match=said):
        Subject(TARGET, configure(TARGET, "none", {"topology": str(path)}))


@pytest.mark.slow
def test_a_network_from_a_file(tmp_path: Path) -> None:
    path = tmp_path / "network.json"
    path.write_text('{"hosts": {"h1": "s1", "h2": "s2"}, "links": [["s1", "s2"]]}', "utf-8")
    subject = Subject(TARGET, configure(TARGET, "none", {"topology": str(path)}))
    assert tuple(subject.world.names) == ("c1", "s1", "s2", "h1", "h2")


@pytest.mark.slow
def test_primary_and_backup_leave_no_folder_behind() -> None:
    code = (
        "from demi.targets.sdn import TARGET; from demi.core.target import configure; "
        "world = TARGET.make(configure(TARGET, 'failover')); world.reset(1); "
        "print(world._store.path)"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    folder = Path(done.stdout.strip())
    assert folder.is_absolute() and not folder.exists()
