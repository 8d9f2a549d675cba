"""Every view of a transactional anomaly has its name, its transactions and all its reasons."""

import html
import shutil

import pytest
from small_cluster import ENVIRONMENT
from starter import run_demi
from viewing import ROOT, drive

from demi.export.registry import FORMATS
from demi.export.report import report
from demi.export.steps import Source
from demi.trace.codec import load

TARGET = """import demi
from line_protocol import Client

def transact(client, steps):
    results = [client.ask(*step) for step in steps]
    if not client.ask("commit"):
        raise demi.Refused("conflict")
    return [result for step, result in zip(steps, results) if step[0] == "r"]

servers = {"db": "python3 -S lists.py three-skip-validation"}
target = demi.replicated("lists", servers, connect=lambda host: Client(host), transact=transact, faults=[])
"""


@pytest.mark.slow
@pytest.mark.needs("ptrace")
def test_the_terminal_the_viewer_the_page_and_the_ticket_explain_it(tmp_path):
    for name in "lists.py", "line_protocol.py":
        shutil.copy(ROOT / "tests/authoring/workloads/inputs" / name, tmp_path)
    (tmp_path / "target.py").write_text(TARGET)
    done = run_demi(
        ["fuzz", "target.py", "--seed=0", "-j1", "-n4", "--no-minimize"], tmp_path, ENVIRONMENT
    )
    (path,) = tmp_path.glob("traces/*.jsonl")
    source = Source(load(path))
    views = [done.stdout, html.unescape(FORMATS["html"].write(source)), report([source])]

    async def play(session):
        views.append(session.text())

    drive(path, play, size=(160, 50))  # The viewer cuts long rows off at its edge.
    detail = source.trace.violation.detail
    expected = [
        f"{label} by {text}: {steps[:20]}" if steps else text for label, text, steps in detail.rows
    ]
    assert len(expected) >= 3
    for view in views:
        assert [part for part in (detail.text, *expected) if part not in view] == [], view
