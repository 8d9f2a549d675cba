"""The table of guarantees has short rows, and says what no run has tried."""

import io

from demi.console.guarantees import guarantee_lines
from demi.console.writer import HumanWriter, Message
from demi.core.clusters.guarantees import CATCH_UP, TITLES, GuaranteeRow, RequiredTest, RowState
from demi.core.exercise import FAULT, Exercise
from demi.core.target import SteadyClients
from demi.engine.searching.not_tried import list_not_tried


def show(lines, *, verbose):
    out = io.StringIO()
    HumanWriter(out, out, verbose=verbose).emit(Message("summary", {}, tuple(lines)))
    return out.getvalue()


def test_a_row_takes_two_lines_and_leaves_the_rest_to_verbose():
    row = GuaranteeRow(
        CATCH_UP, TITLES[CATCH_UP], RowState.NOT_TESTED, reason="a word " * 30 + "end"
    )
    lines = guarantee_lines([row], [], [RequiredTest(CATCH_UP, "`pair`")])
    plain, verbose = show(lines, verbose=False), show(lines, verbose=True)
    assert len(plain.splitlines()) == 2 and "--verbose" in plain
    assert "end" in verbose and "`pair`" in verbose


def test_what_a_search_has_tried_is_not_listed():
    record = Exercise()

    def list_names(**fields):
        clients = SteadyClients((), servers=("n1", "n2"), **fields)
        return {one.what for one in list_not_tried(record, clients)}

    everything = list_names(actions=())
    assert {"damaged files", "clock jumps", "upgrades", "large values"} < everything
    record.effects[FAULT, "skew"] = 1
    tried = everything - list_names(actions=("join",), changes_members=True)
    assert tried == {"clock jumps", "operators' actions", "changes of members"}


def test_each_page_exists(pytestconfig):
    listed = list_not_tried(Exercise(), SteadyClients((), servers=("n1", "n2")))
    assert all((pytestconfig.rootpath / one.page).is_file() for one in listed)
