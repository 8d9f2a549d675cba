"""The manual's pictures of the viewer show what the viewer shows. `DEMI_UPDATE_GOLDEN=1` draws them anew."""

from __future__ import annotations

import re
import shutil
from contextlib import AbstractContextManager, chdir
from pathlib import Path

import pytest
from gallery import PICTURES, RAFT, SEATS, WORKER, in_recorded_project
from viewing import UPDATE, Session, drive

SIZE = (112, 42)
RUNS = {"raft-viewer.svg": RAFT, "seats-viewer.svg": SEATS, "worker-viewer.svg": WORKER}


def draw(path: Path, project: AbstractContextManager[object], size: tuple[int, int] = SIZE) -> str:
    """Return the viewer's first screen as SVG, without the web fonts that Rich would load."""
    drawn = []

    async def play(session: Session) -> None:
        drawn.append(session.app.export_screenshot(title="demi view"))

    with project:
        drive(path, play, size)
    svg = re.sub(r"@font-face \{.*?\}|<!--.*?-->", "", drawn[0], flags=re.S)
    return "".join(f"{line.rstrip()}\n" for line in svg.splitlines() if line.strip())


def words(svg: str) -> str:
    """Return the text of a picture, which does not depend on how Rich divides and styles it."""
    return "".join(re.findall(r"<text[^>]*>([^<]*)", svg)).replace("&#160;", "")


@pytest.mark.slow
def test_the_picture_of_a_network_shows_the_current_screen(tmp_path: Path) -> None:
    findings, picture = Path(__file__).parent / "findings", PICTURES / "network-viewer.svg"
    shutil.copy(findings / "my_openflow_program.py.txt", tmp_path / "my_openflow_program.py")
    svg = draw(findings / "sdn.jsonl.gz", chdir(tmp_path), (128, 42))
    if UPDATE:
        picture.write_text(svg, "utf-8")
    assert words(svg) == words(picture.read_text("utf-8"))


@pytest.mark.parametrize("name", RUNS)
def test_a_picture_shows_the_current_screen(name: str) -> None:
    svg = draw(RUNS[name], in_recorded_project(RUNS[name]))
    if UPDATE:
        (PICTURES / name).write_text(svg, "utf-8")
    assert "VIOLATED" in words(svg)
    assert words(svg) == words((PICTURES / name).read_text("utf-8"))
