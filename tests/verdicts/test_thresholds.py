"""A finding that was never minimized is not gone while the code that it ran merely lies idle."""

import shutil

import pytest

from tests.verdicts.small_project import QUICK, SmallProject
from tests.verdicts.test_gate import EXPLORE, SCENARIO

pytestmark = [pytest.mark.slow, pytest.mark.needs("ptrace")]
SERVER = """
    import sys
    from base import load, serve, store

    LIMIT = 3
    values = load("log")

    def compact():
        store("log", values[1:], "w")

    def add(value):
        values.append(value)
        store("log", [value])
        if len(values) == LIMIT and "compacts" in sys.argv:
            compact()
        return ["stored"]

    serve({"add": add, "read": lambda: values})
"""
SHORT_CHECK = """
    from demi.engine.clusters import cluster_recheck as check
    check.PASSES = check.FRESH_RUNS = check.DISCOVERY_FACTOR = check.WATCHED_VARIATIONS = 1
    check.NEW_NUMBER_RUNS = 8
"""
RAISE = "server.py", "LIMIT = 3", "LIMIT = 3000"
FIX = "server.py", "values[1:]", "values"


@pytest.fixture(scope="module")
def found(tmp_path_factory):
    servers = '{"n1": "python3 -S server.py compacts"}'
    options = "faults=['crash'], recovery=6, steps=150"
    folder = tmp_path_factory.mktemp("found")
    project = SmallProject(folder, servers, options, SHORT_CHECK, server=SERVER)
    assert project.fuzz("-n 5").code == 1
    assert project.demi("again -j 1").lines["again"]["reason"] == "its recorded run fails"
    return folder


EDITS = {
    "a raised threshold": ([RAISE], "unclear"),
    "beside another edit": ([RAISE, ("server.py", '"stored"', '"added"')], "unclear"),
    "a factor": ([("server.py", "== LIMIT", "== LIMIT * 1000")], "unclear"),
    "a number that is never met": ([("server.py", "LIMIT = 3", "LIMIT = 0")], "unclear"),
    "the fix": ([FIX], "gone"),
    "the fix, and a lower threshold": ([FIX, ("server.py", "LIMIT = 3", "LIMIT = 2")], "gone"),
    "an option that is dropped": ([("target.py", " compacts", "")], "gone"),
}


@pytest.mark.parametrize("name", EDITS)
def test_gone_needs_the_code_that_the_failure_ran(found, tmp_path, name):
    edits, verdict = EDITS[name]
    project = SmallProject(tmp_path)
    shutil.copytree(found, tmp_path, dirs_exist_ok=True)
    for edit in edits:
        project.edit(*edit)
    result = project.demi("again -j 1").lines["again"]
    assert result["verdict"] == verdict, result
    assert ("(server.py:" in result["reason"]) == (verdict == "unclear")


@pytest.mark.parametrize(
    ("new", "is_longer"), [("values[00:]", True), ("[*values][:500]", True), ("values", False)]
)
def test_an_edit_with_a_large_number_gets_a_longer_search(found, tmp_path, new, is_longer):
    project = SmallProject(tmp_path)
    shutil.copytree(found, tmp_path, dirs_exist_ok=True)
    project.edit("server.py", "values[1:]", new)
    result = project.demi("again -j 1").lines["again"]
    assert (result["verdict"], result["counts"]["other_runs"] > 8) == ("gone", is_longer), result


AT_THE_START = """
    from base import load, serve, store

    LIMIT = 3
    if len(load("log")) >= LIMIT:
        store("log", load("log")[1:], "w")
    serve({"add": lambda value: store("log", [value]), "read": lambda: load("log")})
"""
ONE_CRASH = """
    @target.scenario
    def once(run):
        yield run.seconds(3)
        yield [demi.crash("n1"), demi.restart("n1")]
"""
IN_THE_SCENARIO = """
    from base import load, serve, store

    LIMIT = 3

    def add(value):
        store("log", [value])
        if value.startswith("6") and len(load("log")) + 1 >= LIMIT:  # The scenario adds 600001.
            store("log", load("log")[1:], "w")

    serve({"add": add, "read": lambda: load("log")})
"""


@pytest.mark.parametrize(
    ("server", "rest", "command"),
    [
        (AT_THE_START, SHORT_CHECK + ONE_CRASH, f"fuzz target.py {QUICK} -n 1 --scenario once"),
        (IN_THE_SCENARIO, SCENARIO, f"{EXPLORE} --scenario pair"),
    ],
    ids=["after the last fault", "in an explored scenario"],
)
def test_a_threshold_is_no_fix_wherever_its_code_runs(tmp_path, server, rest, command):
    options = "faults=['crash'], recovery=6, steps=150"
    project = SmallProject(tmp_path, '{"n1": "python3 -S server.py"}', options, rest, server=server)
    assert project.demi(command).code == 1
    project.edit(*RAISE)
    result = project.demi("again -j 1").lines["again"]
    assert result["verdict"] == "unclear" and "(server.py:" in result["reason"], result
    project.edit("server.py", "LIMIT = 3000", "LIMIT = 3")
    project.edit("server.py", "[1:]", "[0:]")
    assert project.demi("again -j 1").lines["again"]["verdict"] == "gone"
