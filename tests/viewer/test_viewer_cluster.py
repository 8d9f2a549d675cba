"""The viewer on a cluster's numbered story."""

import re

import pytest
from viewing import ROOT, drive

TRACE = ROOT / "tests" / "render" / "stories" / "deposed-leader.jsonl.gz"


@pytest.mark.slow
@pytest.mark.parametrize("size", [(80, 24), (120, 50)])
def test_only_the_story_has_steps_and_the_failing_request_is_not_folded(size):
    async def play(session):
        text = session.text()
        assert "[2] tinykv · 7 steps, 766 events" in text and "event 766/766" in text
        assert not re.search(r"\bstep\b", text)
        rows = session.model.rows
        assert {699, 753} <= {rows.ref_at(row).step for row in range(len(rows))}

    drive(TRACE, play, size=size)
