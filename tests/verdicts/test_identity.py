"""`gone`, `still` and a mark all speak of the recorded failure, and of no other with its symptom."""

import os

import pytest

from tests.starter import run_demi
from tests.verdicts.small_project import Jobs, SmallProject

pytestmark = [pytest.mark.slow, pytest.mark.needs("ptrace")]
SERVER = '{"n1": "python3 -S server.py"}'
ARCHIVES = """
    from base import load, serve, store

    LIMIT = 5

    def add(value):
        store("log", [value])
        if len(recent := load("log")) >= LIMIT:
            store("log", [], "w")
            store("archive", recent)

    serve({"add": add, "read": lambda: {*load("archive"), *load("log")}})
"""
EMPTY, ARCHIVE = 'store("log", [], "w")', 'store("archive", recent)'


def check_again(project, number=1):
    return project.demi(f"again {number} -j 1").lines["again"]


def test_a_line_that_has_not_run_is_not_gone(tmp_path):
    options = "faults=['crash'], period=2, recovery=7"
    project = SmallProject(tmp_path, SERVER, options, server=ARCHIVES)
    assert project.explore("--max-executions 4").code == 1
    project.edit("server.py", "LIMIT = 5", "LIMIT = 1000")
    result = check_again(project)
    assert result["verdict"] == "unclear" and "add (server.py:" in result["reason"]
    project.edit("server.py", "LIMIT = 1000", "LIMIT = 5")
    project.edit("server.py", f"{EMPTY}\n        {ARCHIVE}", f"{ARCHIVE}\n        {EMPTY}")
    assert check_again(project)["verdict"] == "gone"


def test_a_branch_of_a_handler_is_gone_only_once_it_is_edited(tmp_path):
    project = Jobs(tmp_path, "3 repeats")
    assert project.explore("--max-executions 4").code == 1
    project.switch_to("3")
    assert "handle (jobs.py:" in check_again(project)["reason"]
    faulty = 'ask(queue, "charge", job)\n        ask(queue, "finish", job)'
    project.edit("jobs.py", faulty, 'ask(queue, "both", job)')
    assert check_again(project)["verdict"] == "gone"


def list_findings(project):
    return sorted(
        (path.read_text().rpartition('"handlers":')[2].partition("]")[0].strip('["'))
        for path in project.folder.glob(".demi/traces/*.jsonl")
    )


def test_two_handlers_have_two_findings_and_only_the_marked_one_is_passed_over(tmp_path):
    project = Jobs(tmp_path, "3 stages charge", "recovery=6")
    assert project.explore("--max-executions 2").code == 1
    assert project.demi("findings mark 1").code == 0
    assert project.explore("--max-executions 2").code == 0
    project.switch_to("3 stages charge ship")
    assert project.explore("--max-executions 4").code == 1
    assert list_findings(project) == ["charge", "ship"]
    project.switch_to("3 stages ship")
    project.edit("jobs.py", 'ask(queue, "push", "paid", job)', "pass")
    project.edit("jobs.py", 'ask(queue, "pop", "new")', "()")
    assert "now show only finding" in check_again(project)["reason"]


@pytest.mark.parametrize(("stage", "code"), [("new", 0), ("paid", 1)])
def test_a_search_knows_the_finding_of_an_exploration_by_its_handler(tmp_path, stage, code):
    project = Jobs(tmp_path, "3 stages charge", "recovery=6")
    project.add_to_target(f"""
@target.scenario
def kill(run):
    yield run.message("add 7", "client", "db")
    yield run.message("pop {stage}", "w1", "db")
    yield [demi.crash("w1"), demi.restart("w1")]
""")
    assert project.demi("explore target.py -j 1 --seed 1 --max-executions 2").code == 1
    project.switch_to("3 stages charge ship")
    answer = project.demi(
        "fuzz target.py -j 1 --no-coverage --seed 0 -n 1 --scenario kill --new-only"
    )
    assert list_findings(project) == ["charge", "ship"][: 1 + code], answer


OWN_CHECKER = """
    def generate(turn):
        yield turn.call("read")
        yield turn.call("add", turn.new_value())

    def check(operations):
        done = [one for one in operations if one.status == "ok"]
        for last in [one for one in done if one.f == "read"][-1:]:
            if len(last.result) > len({*last.result}):
                return "a value is there twice", [last]
            for one in done:
                if one.f == "add" and one.back < last.call and one.argument not in last.result:
                    return f"{one.argument} is lost", [one, last]

    workload = demi.Workload({"add": ["value"], "read": []}, generate, check)
    target = demi.replicated(
        "own", {"n1": "python3 -S durable.py forgets"}, connect=connect, add=add, read=read,
        workload=workload, faults=["crash"], recovery=6,
    )
"""


def test_another_sentence_of_a_checker_is_another_failure(tmp_path):
    project = SmallProject(tmp_path, rest=OWN_CHECKER)
    project.edit("target.py", "target = demi.replicated('case'", "# ")
    assert project.fuzz().code == 1
    assert check_again(project)["verdict"] == "still"
    project.edit("durable.py", 'load("log")[:-1], "w"', 'load("log")[-1:]')
    for _ in range(2):  # The second check makes a run, even if the first had no time for one.
        result = project.demi("again 1 -j 1 --max-time 0.01").lines["again"]
    assert result["verdict"] == "unclear" and "is-there-twice" in result["reason"]


@pytest.mark.parametrize(
    ("old", "new"),
    [("LIMIT = 5", "\n\n\nLIMIT = 5"), ("add(value)", "append(value)"), ("minimize", "")],
)
def test_an_edit_beside_a_higher_threshold_is_no_fix(tmp_path, old, new):
    options = "faults=['crash'], period=2, recovery=7"
    project = SmallProject(tmp_path, SERVER, options, server=ARCHIVES)
    assert project.explore("--max-executions 4").code == 1
    if old == "minimize":
        assert project.demi("minimize 1").code == 0
    else:
        project.edit("server.py", old, new)
    if "append" in new:
        project.edit("server.py", ": add,", ": append,")
    project.edit("server.py", "LIMIT = 5", "LIMIT = 1000")
    assert check_again(project)["verdict"] == "unclear"


ARCHIVES_SLOWLY = """
    import time
    from base import load, serve, store

    LIMIT = 5

    def archive():
        if len(recent := load("log")) >= LIMIT:
            store("log", [], "w")
            time.sleep(2)
            store("archive", recent)

    def read():
        return {*load("archive"), *load("log")}

    serve({"add": lambda value: store("log", [value]), "read": read}, archive)
"""
CRASH = """
    from demi.engine.clusters import cluster_recheck
    cluster_recheck.PASSES, cluster_recheck.FRESH_RUNS, cluster_recheck.WATCHED_VARIATIONS = 5, 1, 1

    @target.scenario
    def crash(run):
        yield run.seconds(4)
        yield [demi.crash("n1"), demi.restart("n1")]
"""


def test_a_finding_without_a_fault_point_needs_its_line_too(tmp_path):
    options = "faults=['crash'], recovery=7, steps=100"
    project = SmallProject(tmp_path, SERVER, options, CRASH, server=ARCHIVES_SLOWLY)
    assert project.fuzz("-n 4 --scenario crash").code == 1
    # These steps are not run as a scenario. One begins later, when the log has more of its five values.
    assert run_demi(["minimize", "1"], tmp_path, os.environ).returncode == 0
    project.edit("server.py", "LIMIT = 5", "LIMIT = 1000")
    result = check_again(project)
    assert result["verdict"] == "unclear" and "archive (server.py:" in result["reason"], result
    project.edit("server.py", "LIMIT = 1000", "LIMIT = 5")
    project.edit("server.py", EMPTY, f"{ARCHIVE}; {EMPTY}")
    assert check_again(project)["verdict"] == "gone"
