"""The viewer shows the messages between a cluster's servers, and one key hides them."""

from pathlib import Path

import pytest
from viewing import drive, model_of

from demi.trace.codec import load
from demi.viewer.lanes import Picture

ETCD = Path(__file__).with_name("findings") / "etcd.jsonl.gz"


@pytest.mark.slow
def test_the_messages_stand_between_the_steps_until_they_are_hidden():
    async def play(session):
        await session.press("g")
        assert "MsgAppResp term=" in session.text() and "never reaches" in session.text()
        await session.press("M")
        assert "MsgAppResp" not in session.text() and "write(k" in session.text()
        await session.press("M", "slash")
        await session.type("MsgAppResp")
        assert "MsgAppResp" in session.model.entry_at(session.model.step).extra["decoded"]["name"]

    drive(ETCD, play, (120, 40))


def test_the_smallest_screen_keeps_the_whole_numbered_story(tmp_path):
    model = model_of(load(ETCD.with_name("expiry.jsonl.gz")), tmp_path / "trace.jsonl")
    model.fit_sequence(2)
    picture = Picture(model, 80)
    text = "\n".join(picture.line(number).row.text for number in range(len(model.lines)))
    assert all(part in text for part in ("start:", "1. wait", "2. r1 read()", "confirmed:"))
    assert "demi_rest" not in text and "client: " not in text
