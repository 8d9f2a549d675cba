"""Whole screens of the viewer as text, kept in `golden/`.

`DEMI_UPDATE_GOLDEN=1 pytest tests/viewer` writes them anew; read the difference before keeping it.
"""

from __future__ import annotations

import re
import runpy
from pathlib import Path

import pytest
from viewing import GOLDEN, RAFT, ROOT, UPDATE, kept, screen

import demi
from demi.cli.commands.view import ViewRequest

MCS = RAFT / "raft-45.min.jsonl"
SIZES = ((80, 24), (120, 40), (200, 60))
PLAYS: dict[str, tuple[tuple[str, ...], ViewRequest]] = {
    "open": ((), ViewRequest()),
    "cause": (("k", "c"), ViewRequest()),
    "filter": (("f", *"node", "colon", *"n1", "enter"), ViewRequest()),
    "help": (("question_mark",), ViewRequest()),
    "details": (("enter",), ViewRequest()),
    "original": (("d", "k", "k", "k"), ViewRequest()),
    "ascii": (("c", "m"), ViewRequest(plain=True)),
}
CASES = [(f"{name}-{w}x{h}", (w, h), *play) for name, play in PLAYS.items() for w, h in SIZES]
CASES.append(("open-100x28", (100, 28), (), ViewRequest()))
TRACES = ROOT / "traces"
OTHERS: dict[str, tuple[Path, tuple[str, ...], ViewRequest]] = {
    "calls": (TRACES / "shop/stale-read.min.jsonl", ("t",), ViewRequest()),
    "calls-ascii": (
        TRACES / "services/checkout.min.jsonl",
        ("t", "j", "j"),
        ViewRequest(plain=True),
    ),
    "log": (TRACES / "processes/etcd.min.jsonl.gz", (), ViewRequest(at="n3!clock#4")),
}


@pytest.mark.slow_after(1)
@pytest.mark.parametrize(
    ("name", "size", "keys", "wish"),
    [
        pytest.param(*case, id=case[0], marks=[pytest.mark.slow] * (case[1] in SIZES[1:]))
        for case in CASES
    ],
)
def test_screens_are_as_agreed(
    name: str, size: tuple[int, int], keys: tuple[str, ...], wish: ViewRequest
) -> None:
    text = screen(MCS, keys, size, wish)
    if wish.plain:
        assert text.isascii()
    kept(name, text)


@pytest.mark.slow_after(1)
@pytest.mark.parametrize("name", OTHERS)
def test_requests_and_logs_are_shown_on_80_columns(name: str) -> None:
    path, keys, wish = OTHERS[name]
    kept(f"{name}-80x24", screen(path, keys, (80, 24), wish))


def test_a_first_reader_sees_the_votes_counted_twice_and_the_two_leaders() -> None:
    """Raft-45 at 130 columns, as it opens, without a key pressed."""
    text = screen(MCS, (), (130, 44))
    lanes = text.split(" [2] ")[1]
    assert lanes.count("● leader  term 2") == 2
    assert "n1 and n2 are both leader of term 2" in text
    for twice in ("n1 took VoteCandidate from n4 twice", "n2 took VoteCandidate from n3 twice"):
        assert twice in text
    for second, first in ((20, 18), (22, 21)):  # and the rows themselves say so
        row = next(line for line in lanes.splitlines() if f" {second} " in line[:9])
        assert f"= {first}" in row


CHAPTERS = {"docs/findings/read.md": 1}  # document -> screens in it


@pytest.mark.parametrize("name", CHAPTERS)
def test_documents_show_screens_as_they_are(name: str) -> None:
    """`DEMI_UPDATE_GOLDEN=1` writes them into it."""
    document = ROOT / name
    text = document.read_text("utf-8")
    screens = re.compile(r"(<!-- screen (\S+) -->\n```text\n).*?(```)", re.S)

    def golden(found: re.Match[str]) -> str:
        return found[1] + (GOLDEN / f"{found[2]}.txt").read_text("utf-8") + found[3]

    current, count = screens.subn(golden, text)
    if UPDATE:
        document.write_text(current, "utf-8")
    assert count == CHAPTERS[name]
    assert text == current or UPDATE


def test_a_livelock_is_a_way_to_a_state_and_a_loop(tmp_path: Path) -> None:
    found = demi.explore(runpy.run_path(str(ROOT / "examples" / "bgp.py"))["bgp"]).violations[0]
    text = screen(found.best.save(tmp_path / "bgp.jsonl"), (), (100, 40))
    steps = [line for line in text.splitlines() if re.match(r"...\s+\d+ ◷", line)]
    assert [line[2] for line in steps] == [*"   ║║║║║▌"]
    assert "a fair run can repeat the last 6 steps for ever" in text
