"""A wait lasts for as long as it says, and a pass needs evidence that the thing in question has happened."""

import pytest

from tests.verdicts.small_project import Jobs, SmallProject

pytestmark = [pytest.mark.slow, pytest.mark.needs("ptrace")]
SERVER = '{"n1": "python3 -S server.py"}'
TWICE = "consistent/duplicate"
RESTART = """
    @target.scenario
    def restart(run):
        yield [demi.crash("n1"), demi.restart("n1")]
"""
REPEATS_LATER = """
    import time
    from base import load, serve, store

    leased, due = load("log")[-1:], time.monotonic() + 600

    def sweep():
        if leased and time.monotonic() > due and {is_broken}:
            store("log", [leased.pop()])

    serve({{"add": lambda value: store("log", [value]), "read": lambda: sweep() or load("log")}}, {tick})
"""


@pytest.mark.parametrize(
    ("tick", "is_broken"), [("sweep, 20", True), ("None", True), ("sweep, 20", False)]
)
def test_a_lease_ends_although_nobody_sends_anything(tmp_path, tick, is_broken):
    server = REPEATS_LATER.format(tick=tick, is_broken=is_broken)
    options = "exactly_once=True, recovery=700, faults=['crash']"
    project = SmallProject(tmp_path, SERVER, options, RESTART, server=server)
    assert project.fuzz("-n 1 --scenario restart").code == int(is_broken)


@pytest.mark.parametrize(("switches", "code"), [("14400", 0), ("14400 repeats", 1)])
def test_a_lease_of_hours_passes_while_all_nodes_stand_still(tmp_path, switches, code):
    answer = Jobs(tmp_path, switches, "recovery=14500").explore("--max-executions 4")
    assert answer.code == code, answer
    if code:
        assert answer.lines["violation"]["fingerprint"] == TWICE
    else:
        assert any("stood still" in note for note in answer.lines["summary"]["notes"])


def test_a_wait_of_a_scenario_passes_while_its_servers_are_paused(tmp_path):
    scenario = """
        @target.scenario
        def frozen(run):
            yield [demi.crash("n1"), demi.restart("n1")]
            yield run.rest_clients()
            yield demi.pause("n1")
            yield run.seconds(650)
    """
    server = REPEATS_LATER.format(tick=None, is_broken=True)
    options = "exactly_once=True, recovery=6, faults=['crash']"
    project = SmallProject(tmp_path, SERVER, options, scenario, server=server)
    assert project.fuzz("-n 1 --scenario frozen").lines["violation"]["fingerprint"] == TWICE


@pytest.mark.parametrize(("writes", "code"), [(1, 5), (2, 0)])
def test_an_operation_of_a_scenario_that_never_succeeds_is_named(tmp_path, writes, code):
    scenario = f"""
        @target.scenario
        def early(run):
            yield run.rest_clients()
            yield run.seconds(1)
            yield [demi.crash("n1"), demi.restart("n1")]
            for _ in range({writes}):  # The first one meets the connection from before the crash.
                yield run.operation("add", run.new_value(), on="n1")
    """
    project = SmallProject(tmp_path, options="faults=['crash'], recovery=6", rest=scenario)
    answer = project.fuzz("-n 1 --scenario early")
    assert answer.code == code, answer
    assert not code or "add never succeeded" in answer.lines["summary"]["inconclusive"]["why"]


LAGS = """
    import time
    from base import load, serve, store

    def read():
        rows = [row.split() for row in load("log")]
        return [value for value, due in rows if float(due) < time.time()]

    serve({"add": lambda value: store("log", [f"{value} {time.time() + 10}"]), "read": read})
"""


@pytest.mark.parametrize(("recovery", "code"), [(30, 0), (6, 1)])
def test_the_control_allows_the_lag_that_the_target_allows(tmp_path, recovery, code):
    options = f"faults=['crash'], recovery={recovery}"
    project = SmallProject(tmp_path, SERVER, options, RESTART, server=LAGS)
    answer = project.fuzz("-n 1 --scenario restart")
    assert answer.code == code, answer
    assert code or answer.lines["summary"]["activity"]["control"] == "noticed"


def test_an_ignored_signal_has_no_effect(tmp_path):
    scenario = """
        @target.scenario
        def stop(run):
            yield demi.send_signal("n1", "SIGTSTP")
    """
    project = SmallProject(tmp_path, options="faults=['send_signal'], recovery=6", rest=scenario)
    answer = project.fuzz("-n 1 --scenario stop")
    activity = answer.lines["summary"]["activity"]
    assert (answer.code, activity["effects"]["faults"]) == (0, {})
    assert "the effect of signals on n1" in activity["left_out"]


PACKS = """
    import glob, os
    from base import load, serve, store

    folder = os.open(".", os.O_RDONLY)
    store("pack", [])

    def add(value):
        store("pack", [])
        store(f"{{value}}.new", [])
        os.fsync(folder)
        with open("pack", "a") as pack:
            print("", value, file=pack, flush=True)
            if {is_correct}:
                os.fsync(pack.fileno())
        os.unlink(f"{{value}}.new")

    def read():
        words = [name[:6] for name in glob.glob("*.new")] + open("pack").read().split()
        return {{word for word in words if len(word) == 6 and word.isdigit()}}

    serve({{"add": add, "read": read}})
"""


@pytest.mark.parametrize("is_correct", [False, True])
def test_an_unlink_can_outlive_earlier_data(tmp_path, is_correct):
    server = PACKS.format(is_correct=is_correct)
    project = SmallProject(tmp_path, SERVER, "faults=['torn_write'], recovery=6", server=server)
    answer = project.fuzz("-n 4 --strict")
    assert answer.code == int(not is_correct), answer
    assert is_correct or answer.lines["violation"]["severity"] == "possible"


def test_a_lease_of_hours_blames_nobody_without_a_stated_limit(tmp_path):
    answer = Jobs(tmp_path, "14400", "period=2").explore("--max-executions 1")
    assert answer.code == 0, answer


def test_a_search_whose_only_fault_needs_an_assumption_is_inconclusive(tmp_path):
    project = SmallProject(tmp_path, options="faults=['send_signal'], recovery=6, steps=100")
    answer = project.fuzz("-n 2")
    assert (
        answer.code == 5 and "no run has passed" in answer.lines["summary"]["inconclusive"]["why"]
    )


def test_a_search_goes_on_without_an_assumption_that_ends_every_run(tmp_path):
    project = SmallProject(tmp_path, options="faults={'send_signal': 50, 'crash': 1}, steps=200")
    answers = (project.fuzz(f"-n 1 --seed {seed}") for seed in range(2, 12))
    answer = next(one for one in answers if "crash" in str(one.lines["summary"]["advisories"]))
    summary = answer.lines["summary"]
    assert (answer.code, summary["runs"], summary["activity"]["judged"]["runs"]) == (5, 2, 1)


@pytest.mark.parametrize(
    ("option", "program"),
    [
        ("--each --no-minimize", "durable.py"),
        ("--each --no-minimize", "durable.py forgets"),
        ("--nightly --max-time 1h", "durable.py"),
    ],
)
def test_so_does_a_search_that_no_violation_pauses(tmp_path, monkeypatch, option, program):
    monkeypatch.setenv("DEMI_TACTICS", "episodes")  # A relay sends no signal.
    options = "faults={'send_signal': 5000, 'crash': 1}, steps=100, recovery=6"
    rest = "from demi.engine.searching import assumptions\nassumptions.RUNS_WITH_ASSUMPTIONS = 2"
    project = SmallProject(tmp_path, f'{{"n1": "python3 -S {program}"}}', options, rest)
    answer = project.demi(f"fuzz target.py -j 1 --no-coverage --seed 0 -n 4 {option}")
    assert answer.code == (1 if "forgets" in program else 5), answer
    assert answer.lines["summary"]["advisories"]


EXPIRES_WHEN_IDLE = """
    import time
    from base import load, serve, store

    used_at = [time.monotonic()]

    def read():
        if time.monotonic() > used_at[0] + {seconds}:
            store("log", [], "w")
        used_at[0] = time.monotonic()
        return load("log")

    serve({{"add": lambda value: store("log", [value]), "read": read}})
"""


@pytest.mark.parametrize(("seconds", "code"), [(3500, 1), (3700, 0)])
def test_an_idle_hour_of_a_scenario_is_neither_shorter_nor_longer(tmp_path, seconds, code):
    scenario = """
        @target.scenario
        def night(run):
            yield [demi.crash("n1"), demi.restart("n1")]
            yield run.seconds(3)
            yield run.rest_clients()
            yield run.seconds(3600)
    """
    server = EXPIRES_WHEN_IDLE.format(seconds=seconds)
    project = SmallProject(
        tmp_path, SERVER, "faults=['crash'], recovery=6", scenario, server=server
    )
    answer = project.fuzz("-n 1 --scenario night")
    assert answer.code == code, answer


ABORTS_LATER = """
    import os, time
    from base import load, store

    is_restarted = bool(load("started"))
    store("started", ["yes"])
    time.sleep(3)
    while not (is_restarted and {is_broken}):
        time.sleep(5)
    os.abort()
"""


@pytest.mark.parametrize("is_broken", [False, True])
def test_a_standby_that_aborts_a_while_after_each_restart_is_found(tmp_path, is_broken):
    standby = "demi.Server('python3 -S standby.py', restart='always')"
    servers = f"{{'n1': 'python3 -S durable.py', 'n2': {standby}}}"
    options, rest = "endpoints=['n1'], faults=['crash']", RESTART.replace("n1", "n2")
    program = ABORTS_LATER.format(is_broken=is_broken)
    answer = SmallProject(tmp_path, servers, options, rest, standby=program).fuzz()
    assert answer.code == int(is_broken), answer


@pytest.mark.parametrize(
    ("edit", "code"),
    [("sys.exit(1) if load('log') else None", 5), ("store('log', load('log')[0:-1], 'w')", 1)],
)
def test_a_fix_that_refuses_to_start_is_neither_gone_nor_the_old_loss(tmp_path, edit, code):
    servers = '{"n1": "python3 -S durable.py forgets"}'
    project = SmallProject(tmp_path, servers, "faults=['crash'], recovery=6", RESTART)
    assert project.fuzz().code == 1
    project.edit("durable.py", 'store("log", load("log")[:-1], "w")', edit)
    answer = project.demi("again -j 1")
    assert answer.code == code, answer
