"""`demi again` for a web application, as it was and mended in two ways."""

from __future__ import annotations

from pathlib import Path

import pytest

from .conftest import Demi, in_folder

pytest.importorskip("fastapi")
SEATS = Path(__file__).parents[2] / "examples/seats_app.py"
UPDATE = 'seats.execute("UPDATE seats SET taken_by = ? WHERE id = ?", (name, seat))'
CHECKED = """if not seats.execute(
            "UPDATE seats SET taken_by = ? WHERE id = ? AND taken_by IS NULL", (name, seat)
        ).rowcount:
            raise HTTPException(410, "taken")"""
MENDED = {
    "unchanged": ("", "", "still", 1),
    "rowcount": (UPDATE, CHECKED, "gone", 0),
    "renamed": (
        "def book(seat: int, name: str",
        "def book(seat: int, who: str, name=''",
        "unclear",
        5,
    ),
    "lock": ("    with database() as seats:\n", "    with LOCK, database() as seats:\n", "gone", 0),
}


@pytest.fixture(scope="module")
def hunted(tmp_path_factory: pytest.TempPathFactory) -> Demi:
    demi = in_folder(tmp_path_factory.mktemp("seats"))
    (demi.folder / "seats.py").write_text(SEATS.read_text("utf-8"), "utf-8")
    assert demi("fuzz", "seats.py:app", "--seed", 1, "-j", 1).code == 1
    return demi


@pytest.mark.slow
@pytest.mark.parametrize("mended", MENDED)
def test_again_runs_the_requests_as_one_program(hunted: Demi, mended: str) -> None:
    old, new, verdict, code = MENDED[mended]
    text = SEATS.read_text("utf-8").replace("app = FastAPI()", "app = FastAPI()\nLOCK = Lock()")
    text = text.replace("import sqlite3\n", "import sqlite3\nfrom threading import Lock\n")
    assert old in text
    (hunted.folder / "seats.py").write_text(text.replace(old, new) if old else text, "utf-8")
    done = hunted("again", "--json")
    assert (done.last("again")["verdict"], done.code) == (verdict, code)
