"""The viewer on a cluster's numbered story."""

import re

import pytest
from viewing import ROOT, drive

from demi.viewer.screens import help_rows
from demi.viewer.wording import name_rows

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


def test_beside_a_story_the_help_and_the_notes_call_the_rows_events():
    text = "\n".join(row.text for row in help_rows(True, "event")(200))
    assert "Select the next event." in text and "marks before an event" in text
    assert not re.search(r"(?<!deciding )\bsteps?\b", text)
    assert name_rows("no step matches 'a step'", "event") == "no event matches 'a step'"
    assert name_rows("3 of 9 steps", "step") == "3 of 9 steps"
