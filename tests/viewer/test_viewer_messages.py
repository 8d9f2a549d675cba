"""The viewer shows the messages between a cluster's servers, and one key hides them."""

from pathlib import Path

import pytest
from viewing import drive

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
