"""The traces of every release open in a folder that has neither their source nor their target."""

from __future__ import annotations

import re
from pathlib import Path

import pytest
from viewing import ROOT, Session, drive

from demi.cli.commands.view import ViewRequest
from demi.export.registry import FORMATS
from demi.export.steps import Source
from demi.render.cause_facts import UNKNOWN_CAUSE
from demi.render.clusters.chart.model import name_position
from demi.render.explanation import Explanation
from demi.render.headline import describe_needs, has_earned_place
from demi.render.threads import thread_trace
from demi.trace.codec import load

KEPT = ROOT / "tests" / "kept"
TRACES = sorted(KEPT.glob("*/traces/**/*.jsonl.gz"))


def test_no_release_is_left_out() -> None:
    releases = {file.parent.name for file in KEPT.glob("*/answers.toml")}
    assert releases and {file.relative_to(KEPT).parts[0] for file in TRACES} == releases


@pytest.mark.slow
@pytest.mark.parametrize("path", TRACES, ids=lambda path: path.name.removesuffix(".jsonl.gz"))
def test_it_opens_on_its_cause_or_says_that_it_knows_none(
    path: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    trace = load(path)
    explanation = Explanation(thread_trace(trace) or trace)
    deciding = explanation.deciding
    cause = f"{deciding.when}: " if deciding else UNKNOWN_CAUSE
    opening = deciding.step if deciding else 0
    if (
        explanation.chart
    ):  # A cluster shows the faults that it needs, and opens only on a strong lead.
        cause = " ".join(describe_needs(trace).split()[:3])
        opening = (
            opening if opening and has_earned_place(deciding) else explanation.chart.failing_step
        )
    expected = [trace.violation.severity.label, cause] if trace.violation else []
    size = f" {name_position(explanation.chart)}s "

    async def play(session: Session) -> None:
        text = session.text()
        assert text.isascii()
        assert [part for part in (*expected, size, " q quit ") if part not in text] == []
        if opening:
            assert session.model.step == opening

    drive(path, play, wish=ViewRequest(plain=True))
    exports = {name: form.write(Source(trace)) for name, form in FORMATS.items()}
    assert all(exports.values())
    page = re.sub(r'<a href="#step=\d+">(\d+)</a>', r"\1", exports["html"])
    assert [part for part in expected if part not in page] == []
