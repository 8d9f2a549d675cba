"""How a search of real servers ends: by itself, or by Ctrl-C with the rows that it has earned."""

import pytest

from tests.verdicts.guarantees.projects import Registers

pytestmark = [pytest.mark.slow, pytest.mark.needs("ptrace")]

_IN_COMMAND = """
import sys

if "demi.cli.main" in sys.modules:  # The client imports this file too.
"""
TEN_MINUTES_HAVE_PASSED = """
    from demi.engine.searching import guarantee_table, hunt

    hunt.OPEN_SEARCH_SECONDS = 0
"""
NO_RUNS_FOR_CHANCE = """
    guarantee_table.LOOK_RUNS = 0
"""
LOG_CONTROLS = """
    from demi.fuzzer.clusters import control

    def make_logged(*arguments, make=control.make_control):
        print("a control begins", file=sys.__stderr__, flush=True)
        return make(*arguments)

    control.make_control = make_logged
"""
CTRL_C = """
    from demi.console.hunt import HuntReporter

    def show(reporter, progress, show=HuntReporter._show_progress):
        show(reporter, progress)
        if progress.runs >= %d:
            raise KeyboardInterrupt

    HuntReporter._show_progress = show
"""
NEVER_ENDS = """
@target.scenario
def stuck(run):
    yield run.line("a line that is never logged", within=3)
"""


def make_project(folder, *patches, switches="", rest=""):
    project = Registers(folder, switches)
    with (folder / "target.py").open("a") as target:
        target.write(rest + _IN_COMMAND + "".join(patches))
    return project


def test_a_search_without_limits_ends_once_its_rows_are_settled(tmp_path):
    project = make_project(tmp_path, TEN_MINUTES_HAVE_PASSED, NO_RUNS_FOR_CHANCE, LOG_CONTROLS)
    assert project.fuzz("--no-coverage") == 0
    summary = project.last("summary")
    assert (summary["limit"], summary["open_guarantees"]) == ("settled", [])
    assert "durability" in project.list_rows("held") and summary["runs"] > 1
    assert project.text.count("a control begins") == 1


def test_a_given_number_of_runs_is_made_although_the_rows_are_settled(tmp_path):
    project = make_project(tmp_path, TEN_MINUTES_HAVE_PASSED)
    assert project.fuzz("--no-coverage --scenario restart") == 0
    assert project.last("summary")["runs"] == 1
    assert project.fuzz("--no-coverage --scenario restart -n 3") == 0
    assert (project.last("summary")["limit"], project.last("summary")["runs"]) == ("runs", 3)


def test_ctrl_c_keeps_the_earned_rows_and_says_how_to_settle_the_others(tmp_path):
    project = make_project(tmp_path, LOG_CONTROLS, CTRL_C % 2)
    assert project.fuzz("--no-coverage") == 130
    summary = project.last("summary")
    assert {"fresh_reads", "recovery"} <= {*project.list_rows("held")}
    assert summary["open_guarantees"] and "power_loss" not in summary["open_guarantees"]
    assert summary["next"] == ["demi fuzz target.py --resume"]
    assert project.text.count("a control begins") == 1


def test_ctrl_c_before_the_control_starts_none_and_lets_no_row_hold(tmp_path):
    project = make_project(tmp_path, LOG_CONTROLS, CTRL_C % 1)
    assert project.fuzz("--no-coverage") == 130
    assert project.list_rows("held") == [] and "a control begins" not in project.text
    assert "fresh_reads" in project.last("summary")["open_guarantees"]


def test_a_search_whose_first_run_fails_makes_no_control(tmp_path):
    project = make_project(tmp_path, LOG_CONTROLS, switches="loses")
    assert project.fuzz("--no-coverage --no-minimize --scenario restart") == 1
    assert "a control begins" not in project.text


def test_a_step_that_never_completes_and_the_cost_are_told_after_the_first_run(tmp_path):
    project = make_project(tmp_path, CTRL_C % 1, rest=NEVER_ENDS)
    assert project.fuzz("--no-coverage --scenario stuck") == 130
    progress = " ".join(project.text.split())
    assert "so far no run completed the scenario stuck" in progress
    assert "cost a run takes about" in progress and "so the search ends in about" in progress
