"""Fixed cells of the matrix under each command, and fresh ones for the soak."""

import random
import re
from itertools import islice

import pytest

from tests.starter import run_python
from tests.verdicts.matrix import (
    FOUND,
    INCONCLUSIVE,
    PASSES,
    Project,
    defect_of,
    describe,
    draw_cells,
)

pytestmark = [pytest.mark.slow, pytest.mark.needs("ptrace")]


def check(project, answer):
    # A store that acknowledges writes for which it has no room is not blamed, but must not pass either.
    without_defect = INCONCLUSIVE if "two_rows" in project.cell else PASSES
    expected = FOUND if defect_of(project.cell) else without_defect
    assert project.grade(answer) == expected, f"{project.cell}: {describe(answer)}"


@pytest.mark.parametrize(
    "cell",
    [
        pytest.param("set restart forgets refuses recovery", marks=pytest.mark.always),
        pytest.param("set cut misses state endpoints recovery", marks=pytest.mark.always),
        pytest.param("set restart loads bursts recovery", marks=pytest.mark.always),
        "log restart forgets closes_idle",
        "set restart forgets_and_wedges recovery",
        "set restart flickers standby recovery",
        "set cut goes_deaf lags recovery",
        "set cut lags closes_idle state recovery",
        "keys restart undoes_overwrites slow recovery",
        "keys cut batches refuses recovery",
        "queue restart swallows closes_idle recovery",
        "queue cut closes_idle spikes recovery",
        "lock restart wedges recovery",
        "lock restart swallows endpoints recovery",
        "lock restart closes_idle recovery",
        "register restart forgets_new_keys sheds",
        "transactions restart two_rows primary",
        "set upgrade forgets_in_upgrade refuses recovery",
        "set upgrade loads state recovery",
        "set move keeps_address lags recovery",
        "set move forgets recovery",
        "log move closes_idle state recovery",
        "set send_signal forgets_in_reload recovery",
        "queue send_signal slow recovery",
        "set freeze goes_deaf recovery",
        "register freeze closes_idle recovery",
        "register restart burst throttles state recovery",
        "set restart forgets burst throttles recovery",
        "log cut few_connections read_only recovery background burst",
        "log cut misses expires recovery requests",
        "queue restart sessions requests recovery",
        "set restart forgets refuses recovery program",
        "set restart forgets refuses recovery own",
        "set cut lags closes_idle recovery program",
        "set cut lags closes_idle recovery own",
        "set restart wedges sessions recovery program",
        "lock restart closes_idle recovery program",
        pytest.param("keys restart forgets_oldest refuses recovery", marks=pytest.mark.soak),
    ],
)
def test_a_search_tells_the_truth(tmp_path, cell):
    project = Project(tmp_path, cell)
    check(project, project.fuzz())


@pytest.mark.parametrize("defect", ["forgets", ""])
def test_an_exploration_tells_the_truth(tmp_path, defect):
    project = Project(tmp_path, f"set restart {defect} refuses endpoints recovery")
    check(project, project.explore())


def test_an_unjudged_run_keeps_a_search_from_passing(tmp_path):
    project = Project(tmp_path, "set restart goes_blind endpoints recovery")
    project.add_to_target("@target.scenario\ndef harmless(run):\n    yield demi.pause('n2')")
    code, lines = project.demi("fuzz target.py --ignore available --seed 0 -n 2 -j 1 --no-coverage")
    summary = lines["summary"]
    (run,) = summary["activity"]["unjudged"]
    assert (code, summary["activity"]["judged"]["runs"]) == (5, 1)
    assert run["why"].startswith("n1 has not returned") and "--ignore" in run["remedy"]
    assert f"--seed {run['seed']} -n 1" in summary["next"][0]


@pytest.mark.parametrize("defect", ["misses", ""])
def test_a_run_is_followed_beyond_its_step_limit(tmp_path, defect):
    project = Project(tmp_path, f"set cut {defect} recovery")
    project.add_to_target(
        "@target.scenario\ndef endless(run):\n    yield run.isolate('n2')\n    yield run.seconds(900)"
    )
    _, lines = project.demi("fuzz target.py --scenario endless --steps 250 -n 1 -j 1 --no-minimize")
    assert ("violation" in lines) == bool(defect)
    assert ("judged" in lines["summary"]["activity"]) != bool(defect)


def test_a_loss_during_a_flood_of_messages_is_unjudged(tmp_path):
    project = Project(tmp_path, "set cut misses spins recovery")
    # The real limit takes 20,000 steps to reach.
    project.add_to_target(
        "from demi.interpose.network import exchanges\nexchanges.ENDLESS_DEPTH = 500"
    )
    code, lines = project.fuzz("-n 1")
    assert code == 5 and "--strict" in lines["summary"]["inconclusive"]["remedy"]


def test_a_habit_does_not_make_a_finding_go(tmp_path):
    project = Project(tmp_path, "set restart forgets endpoints recovery")
    assert project.fuzz().code == 1
    project.switch_to(f"{project.cell} refuses closes_idle")
    assert project.demi("again -j 1").lines["summary"]["still"] == 1


REGRESSION_TEST = """
import demi, target
result = demi.check_scenario(target.trigger, target.target, variations=1)
print(result.passes, result.verdict, result.reason)
"""


@pytest.mark.parametrize(
    ("words", "answer"),
    [
        ("forgets refuses", "False still"),
        ("refuses", "True"),
        ("forgets cached_reads", "False cannot be said no check noticed"),
    ],
)
def test_a_regression_test_tells_the_truth(tmp_path, words, answer):
    Project(tmp_path, f"set restart {words} endpoints recovery")
    assert run_python(["-c", REGRESSION_TEST], tmp_path).stdout.startswith(answer)


def test_an_exploration_needs_the_control(tmp_path):
    code, lines = Project(tmp_path, "set restart forgets cached_reads endpoints").explore()
    assert (code, lines["summary"]["inconclusive"]["gap"]) == (5, "nothing checked")


def test_a_passing_summary_fits_a_screen_and_begins_with_its_verdict(tmp_path):
    Project(tmp_path, "set restart endpoints background")
    line = "-m demi -q fuzz target.py --scenario trigger --seed 1 -n 2 -j 1"
    done = run_python(line.split(), tmp_path)
    # A long reason goes on in an indented line.
    rows = [row for row in done.stdout.splitlines() if not row.startswith(" " * 20)]
    table = [row for row in rows if "  held in 2 runs" in row or "  not tested: " in row]
    assert done.returncode == 0 and rows[1 : 1 + len(table)] == table
    assert rows[0].startswith("result    not found in 2 runs") and len(rows) - len(table) <= 7
    assert re.search(r"tested    \d+ operations, \d+ faults", done.stdout)
    assert "untested  the data of n2" in done.stdout
    done = run_python(line.replace("-q", "-v").split(), tmp_path)
    assert "judged    2 runs passed, 2 with faults" in done.stdout and "crash 4" in done.stdout
    assert "the data of n2: nobody has read it" in done.stdout


@pytest.mark.soak
@pytest.mark.parametrize("number", range(60))
def test_a_fresh_cell(tmp_path, number):
    """A failure names its cell, which `python -m tests.verdicts.matrix CELL` runs again."""
    cells = draw_cells(random.SystemRandom().randrange(10**9))
    project = Project(tmp_path, next(islice(cells, number, None)))
    check(project, project.fuzz())
