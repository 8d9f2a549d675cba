"""Run the command line on a web application in a folder of its own."""

from __future__ import annotations

from pathlib import Path

import pytest
from cli.conftest import Demi, Done

CASES = Path(__file__).with_name("cases")


class Project(Demi):
    """A folder with the application `app:app`."""

    def use_case(self, name: str) -> None:
        self.use_source((CASES / f"{name}.py").read_text("utf-8"))

    def use_source(self, source: str) -> None:
        self.write("app.py", source)
        self.write("database.py", (CASES / "database.py").read_text("utf-8"))

    def fuzz(self, *options: object) -> Done:
        return self("--json", "fuzz", "app:app", "--seed", 1, "-j", 1, "--no-minimize", *options)


def findings(done: Done) -> list[dict]:
    """Return the failures and the notes of a search."""
    return [line for line in done.json if line["type"] in ("violation", "advisory")]


@pytest.fixture
def project(tmp_path: Path) -> Project:
    pytest.importorskip("fastapi")
    return Project(tmp_path)
