"""Saved progress counts only for the program that has made it, with the files that its runs have opened."""

import pytest

from tests.verdicts.small_project import SmallProject

pytestmark = pytest.mark.slow

ORDERS = """
    import importlib, os, pathlib
    import demi

    FORBIDDEN = None

    class Log(demi.Node):
        def __init__(self):
            self.seen = ""
            self.is_wrong = False

        def on_message(self, ctx, sender, msg):
            self.seen += sender
            if len(self.seen) == 4:
                from_file = pathlib.Path(__file__).with_name("forbidden.txt").read_text()
                from_module = importlib.import_module("ru" + "le").FORBIDDEN
                self.is_wrong = self.seen in (FORBIDDEN, from_file, from_module)

    class Writer(demi.Node):
        def on_start(self, ctx):
            ctx.send("log", "write")

    target = demi.actors("order", {"log": Log, **dict.fromkeys("abcd", Writer)})

    @target.invariant(local=True)
    def allowed(view):
        return "a forbidden order" if view["log"].is_wrong else None
"""
EDITS = {
    "": ("target.py", "None", "None"),
    "target": ("target.py", "FORBIDDEN = None", "FORBIDDEN = 'abdc'"),
    "data": ("forbidden.txt", "none", "abdc"),
    "module": ("rule.py", "None", "'abdc'"),
}


@pytest.fixture
def orders(tmp_path):
    (tmp_path / "forbidden.txt").write_text("none")
    return SmallProject(tmp_path, target=ORDERS, rule="FORBIDDEN = None")


@pytest.mark.parametrize("edit", EDITS)
def test_an_exploration_of_orders_starts_over_after_an_edit(orders, edit):
    command = "explore target.py --algorithm source --no-minimize --resume rest.json"
    assert orders.demi(f"{command} --max-executions 12").code == 0
    orders.edit(*EDITS[edit])
    code, lines = orders.demi(command)
    assert (code, bool([*orders.folder.glob("*.orig")])) == (int(bool(edit)), bool(edit)), lines


@pytest.mark.parametrize("edit", ["", "data"])
def test_a_search_starts_over_after_an_edit(orders, edit):
    command = "fuzz target.py --seed 1 -j 2 --no-minimize"
    runs = orders.demi(f"{command} -n unlimited --max-time 3s").lines["summary"]["runs"]
    orders.edit(*EDITS[edit])
    assert orders.demi(f"{command} -n {runs} --resume").code == int(bool(edit))


DRAFTS = """
    import os
    from base import load, serve

    def add(value):
        is_careful = "careful" in open("{mode}").read()
        values = [*load("values"), value]
        with open("draft" if is_careful else "values", "w") as file:
            print(*values, sep="\\n", file=file)
        if is_careful:
            os.rename("draft", "values")

    serve({{"add": add, "read": lambda: load("values")}})
"""


@pytest.fixture
def drafts(tmp_path):
    (mode := tmp_path / "mode.txt").write_text("careful")
    options = "faults=['crash'], recovery=6"
    server = DRAFTS.format(mode=mode)
    return SmallProject(tmp_path, '{"n1": "python3 -S server.py"}', options, server=server)


@pytest.mark.needs("ptrace")
@pytest.mark.parametrize("edit", ["", "mode.txt", "server.py"])
def test_fault_points_start_over_after_an_edit(drafts, edit):
    options = "--max-executions 1 --resume rest.json"
    assert drafts.explore(options).code == 0
    if edit:
        drafts.edit(edit, "careful", "careful_")
    summary = drafts.explore(options).lines["summary"]
    assert bool([*drafts.folder.glob("*.orig")]) == bool(edit)
    assert summary["executions"] == 2
