"""A controller that is given as a command runs on the simulated machine."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from demi.core.branching import starting_cold
from demi.core.errors import TargetError
from demi.core.events import FIRST_EXTERNAL, External, Kind
from demi.core.target import configure, configure_recorded
from demi.fuzzer.plan import FuzzPlan
from demi.fuzzer.record import expect_replays, record_run
from demi.fuzzer.run import one_run
from demi.interpose.processes.programs import launch
from demi.scheduler.execute import Subject
from demi.scheduler.replay import replay
from demi.targets.sdn import TARGET
from demi.targets.sdn.settings import SETTLE_SECONDS
from demi.trace.locations import locations_in

pytestmark = [pytest.mark.slow, pytest.mark.needs("ptrace")]
PROGRAM = Path(__file__).with_name("command_controller.py")


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    shutil.copy(PROGRAM, tmp_path / "controller.py")
    monkeypatch.chdir(tmp_path)


def subject_of(options="", **settings):
    command = f"python3 -S controller.py {{port}} {options}"
    return Subject(TARGET, configure(TARGET, "", {"command": command, "count": 6, **settings}))


def plan_of(subject):
    return FuzzPlan(TARGET.profile(subject.config), "random", seed=1, steps=6000)


def given(label, *nodes, **args):
    return External(Kind.INJECT, nodes, label, args or None)


class Run:
    """A run in which the network settles after each input."""

    def __init__(self, subject, *inputs):
        self.world = subject.world
        self.session = subject.session(1)
        self.log = [*self.session.start().log]
        self.give(*inputs)

    def give(self, *inputs):
        for external in inputs:
            self._settle()
            if self.session.violation is None:
                self.log += self.session.take(self.session.offered(external)).log
        self._settle()

    def _settle(self):
        while self.session.violation is None and (events := self.world.enabled()):
            assert events[0][0] < FIRST_EXTERNAL and self.session.steps < 2000
            self.log += self.session.take(events[0]).log

    @property
    def fingerprint(self):
        return self.session.violation and self.session.violation.fingerprint

    @property
    def heard(self):
        return self.world.wiring.hosts["h3"].heard


PING = given("ping", "h1", to="h3")
MOVE = given("migrate", "h3", to="s2")
CRASH = External(Kind.CRASH, ("c1",))
RESTART = External(Kind.RESTART, ("c1",))


@pytest.mark.parametrize(("options", "expected"), [("forgetful", {"BlackHole"}), ("", set())])
def test_a_search_tells_a_defect_from_its_twin(options, expected):
    with subject_of(options, inputs="ping:3 migrate:1 channel:1 twice:1") as subject:
        seen = [one_run(subject, plan_of(subject), number).violation for number in range(4)]
    assert {violation.invariant for violation in seen if violation} == expected


def test_a_run_has_its_lines_and_replays_from_a_checkpoint_as_from_a_cold_start():
    with subject_of() as subject:
        trace = record_run(subject, plan_of(subject), 0)
        assert trace.header.machine == subject.world.capabilities.machine > 1
        frames = [place.frames for entry in trace for place in locations_in(entry.extra)]
        assert "on_packet" in {frame.function for stack in frames for frame in stack}
        programs = subject.world.programs
        expect_replays(subject.world, trace)
        replay(subject, trace, until=len(trace) // 2)
        subject.world.mark_branch_point()
        starts = programs.cold_starts
        assert replay(subject, trace, exact=True).divergence is None
        assert programs.restores and programs.cold_starts == starts
        with starting_cold(subject.world):
            assert replay(subject, trace, exact=True).divergence is None
        assert programs.cold_starts == starts + 1


def test_a_command_gets_time_to_settle_and_its_idle_timers_are_no_steps():
    with subject_of() as subject:
        run = Run(subject, given("wait", "c1", seconds=600))
        assert run.world.network_time == pytest.approx(2 * SETTLE_SECONDS + 600)
        assert run.world.controllers[0].now == pytest.approx(run.world.network_time, abs=0.01)
        assert run.session.steps == 3


def test_a_controller_that_polls_greets_first_and_finishes_its_handshakes():
    with subject_of("polls", handshake=False) as subject:
        subject.world.reset(1)
        assert all(subject.world.in_flight(switch, 0) for switch in (1, 2, 3))
    with subject_of("polls") as subject:
        subject.world.reset(1)
        assert subject.world.diagnostics().traffic.has_switch
        assert not subject.world.notices.take()


def test_switches_wait_for_a_controller_that_is_slow_to_restart():
    with subject_of("late") as subject:
        run = Run(subject, CRASH, RESTART, PING)
        assert run.fingerprint is None and run.heard
        assert run.log.count("starting") == 2


@pytest.mark.parametrize(
    ("options", "inputs", "expected", "text"),
    [
        ("once={store}", (CRASH, RESTART), "crash/timeout", "did not listen"),
        ("once=.", (CRASH, RESTART), "crash/timeout", "did not listen"),
        ("fragile", (given("disconnect", "s1"),), "crash/exit 1", "a switch has hung up"),
        ("fragile", (given("reopen", "s1"), given("lapse", "s1")), "crash/exit 1", "hung up"),
    ],
)
def test_a_controller_that_ends_or_stays_away_has_failed(options, inputs, expected, text):
    with subject_of(options) as subject:
        for _ in range(2):  # Its files survive a crash, but not the run.
            run = Run(subject, *inputs[:-1])
            assert run.fingerprint is None
            run.give(inputs[-1])
            assert run.fingerprint.startswith(expected)
            assert text in run.session.violation.detail.text
    assert not Path("started").exists()


def test_what_a_controller_writes_as_it_exits_is_in_no_trace():
    with subject_of("fragile", inputs="channel") as subject:
        trace = record_run(subject, plan_of(subject), 0)
    assert trace.violation.fingerprint.startswith("crash/exit 1")
    assert not trace.entries[-1].out


def test_each_reload_brings_the_next_configuration():
    Path("a.txt").write_text("first")
    Path("b.txt").write_text("second")
    with subject_of("config={config}", configs="a.txt b.txt") as subject:
        run = Run(subject, given("reload", "c1"), given("reload", "c1"))
    assert [line for line in run.log if line.startswith("config")] == [
        "config first",
        "config second",
        "config first",
    ]


PART = given("part", "c1", "c2")
STOP_PEER = External(Kind.CRASH, ("c2",))


@pytest.mark.parametrize(
    ("faults", "expected"),
    [
        ((), None),
        ((PART,), "BlackHole/dead port"),
        ((PART, given("join", "c1", "c2")), None),
        ((STOP_PEER,), "BlackHole/dead port"),
        ((STOP_PEER, External(Kind.RESTART, ("c2",))), None),
    ],
)
def test_controllers_connect_to_each_other(faults, expected):
    with subject_of("blind peer={others}", controllers=2) as subject:
        run = Run(subject, *faults, PING, MOVE)
    assert run.fingerprint == expected
    assert ("the peer is unreachable" if expected else "the peer tells of a change") in run.log


def test_a_search_of_several_controllers_replays():
    inputs = "ping:2 migrate:2 part:1 lag:1 controller:1 pause:1"
    with subject_of("peer={others}", controllers=2, inputs=inputs, count=12) as subject:
        trace = record_run(subject, plan_of(subject), 0)
        assert any(entry.id.startswith(("c1>c2", "c2>c1")) for entry in trace)
        with starting_cold(subject.world):
            assert replay(subject, trace, exact=True).divergence is None


@pytest.mark.parametrize(
    ("command", "what", "output"),
    [
        ("sh -c 'echo no licence; exit 3' {port}", "exited while starting: exit 3", "no licence"),
        (
            "sh -c 'sleep 1; echo no luck; exit 3' {port}",
            "exited while starting: exit 3",
            "no luck",
        ),
        ("sh -c 'echo waiting; sleep 1000' {port}", "did not listen at port 6653", "waiting"),
        ("python3 -S controller.py 1{port}", "but at 16653", "starting"),
        ("python3 -S controller.py {port} version=3", "speaks OpenFlow 1.2", "starting"),
    ],
)
def test_a_command_that_cannot_work_is_an_error_with_its_output(command, what, output):
    config = configure(TARGET, "", {"command": command})
    with Subject(TARGET, config) as subject, pytest.raises(TargetError) as raised:
        subject.world.reset(1)
    assert what in raised.value.what
    assert output in raised.value.where


def test_a_command_has_the_variables_of_its_user(monkeypatch):
    monkeypatch.setenv("PROGRAM", "controller.py")
    config = configure(TARGET, "", {"command": "sh -c 'exec python3 -S $PROGRAM {port}'"})
    with Subject(TARGET, config) as subject:
        assert Run(subject, PING).heard


def test_a_trace_of_a_black_box_gets_a_black_box():
    config = configure_recorded(TARGET, {"command": "mine {port}", "controller": "black-box"})
    with Subject(TARGET, config) as subject:
        assert subject.world.capabilities.how == "black box"


def test_without_ptrace_a_command_is_a_black_box_and_its_trace_says_so(monkeypatch):
    monkeypatch.setattr(launch, "missing", lambda: ("ptrace is forbidden", ""))
    with subject_of(count=2) as subject:
        trace = record_run(subject, plan_of(subject), 0)
        assert "runs as a black box" in subject.world.notices.take()[0]
    assert trace.header.config["controller"] == "black-box"


@pytest.mark.needs("ovs_testcontroller")
@pytest.mark.parametrize(
    ("inputs", "expected"),
    [("ping connect channel controller", set()), ("ping:3 migrate", {"BlackHole"})],
)
def test_the_controller_of_open_vswitch(inputs, expected):
    command = "ovs-testcontroller --unixctl=none ptcp:{port}"
    config = configure(TARGET, "", {"command": command, "inputs": inputs, "count": 10})
    with Subject(TARGET, config) as subject:
        traces = [record_run(subject, plan_of(subject), number) for number in range(2)]
        assert {trace.violation.invariant for trace in traces if trace.violation} == expected
        assert replay(subject, traces[0], exact=True).divergence is None
        # Its clock must have caught up when a switch connects, or the handshake seems late.
        assert not any(
            "timed out" in line for trace in traces for entry in trace for line in entry.log
        )
