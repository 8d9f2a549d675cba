"""In 80 columns, every word that the rows of the selected step say is on the screen."""

from pathlib import Path

import pytest
from viewing import ROOT, Session, drive, screen

FINDINGS = Path(__file__).parent / "findings"


def list_missing(sentence: str, text: str) -> list[str]:
    return [word for word in sentence.split() if word not in text]


@pytest.mark.slow
@pytest.mark.parametrize("name", ["cluster", "etcd"])
def test_no_note_of_a_cluster_is_cut(name: str) -> None:
    async def play(session: Session) -> None:
        model = session.model
        await session.press("g")
        completed = 0
        for _ in range(len(model.rows)):
            text = session.text()
            notes = [line.text for line in model.list_message_lines(model.step)[:1]]
            assert (
                list_missing("".join(notes) or model.describe_repetition(model.step), text) == []
            ), text
            completed += f" step {model.step}: …" in text
            await session.press("j")
        assert completed

    drive(FINDINGS / f"{name}.jsonl.gz", play)


@pytest.mark.slow
@pytest.mark.parametrize("size", [(80, 24), (100, 30)])
def test_the_sentences_of_a_cause_are_whole(size: tuple[int, int]) -> None:
    words = screen(FINDINGS / "sdn.jsonl.gz", (), size).replace("│", " ").split()
    assert "Learning.port_status, and sends nothing" in " ".join(words)


@pytest.mark.slow
def test_the_details_have_the_state_of_every_node() -> None:
    text = screen(ROOT / "traces/pysyncobj/84.min.jsonl", ("g", *"jjjj", "enter"), (120, 100))
    assert "other nodes after step 5" in text and "n2: " in text and "n3: " in text
    assert text.partition("n1 after step 5")[2].split()[1] == "down"
