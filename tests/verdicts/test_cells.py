"""Fixed cells of the matrix under each command, and fresh ones for the soak."""

import random
from itertools import islice

import pytest

from tests.verdicts.matrix import FOUND, PASSES, Project, defect_of, describe, draw_cells

pytestmark = [pytest.mark.slow, pytest.mark.needs("ptrace")]


def wrong(cell):
    return pytest.param(cell, marks=pytest.mark.xfail(strict=True, reason="a wrong verdict"))


def check(project, answer):
    expected = FOUND if defect_of(project.cell) else PASSES
    assert project.grade(answer) == expected, f"{project.cell}: {describe(answer)}"


@pytest.mark.parametrize(
    "cell",
    [
        wrong("set restart forgets refuses recovery"),
        wrong("log restart forgets closes_idle"),
        wrong("set restart forgets_and_wedges recovery"),
        wrong("set cut misses state endpoints recovery"),
        wrong("queue restart swallows refuses recovery"),
        wrong("set cut lags closes_idle state recovery"),
        "keys restart forgets_oldest recovery",
        "set cut goes_deaf lags recovery",
        "lock restart swallows slow",
        "register restart forgets sheds",
        "transactions restart forgets primary",
    ],
)
def test_a_search_tells_the_truth(tmp_path, cell):
    project = Project(tmp_path, cell)
    check(project, project.fuzz())


@pytest.mark.soak
@pytest.mark.parametrize("number", range(60))
def test_a_fresh_cell(tmp_path, number):
    """A failure names its cell, which `python -m tests.verdicts.matrix CELL` runs again."""
    cells = draw_cells(random.SystemRandom().randrange(10**9))
    project = Project(tmp_path, next(islice(cells, number, None)))
    check(project, project.fuzz())
