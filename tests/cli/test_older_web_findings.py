"""The races that release 0.2.0 has stored, before verdicts had grades, are rechecked under today's rules."""

import shutil
from pathlib import Path
from textwrap import indent

import pytest

RELEASE = Path(__file__).parents[1] / "kept" / "6c4a3818"
VISITS = 2
"""The finding of members.py, whose requests need the token of a login."""
NUMBERS = 6
"""The finding of cached/app.py, whose trace lacks the node that stubs outside services."""
COUNT = """    seen = VISITS["ann"]
    time.sleep(0.01)
    VISITS["ann"] = seen + 1
"""
LOCKED_COUNT = f"    with LOCK:\n{indent(COUNT, '    ')}"


@pytest.fixture
def project(demi):
    shutil.copytree(RELEASE / "programs", demi.folder, dirs_exist_ok=True)
    shutil.copytree(RELEASE / "store", demi.folder / ".demi")
    return demi


def edit(path, old, new):
    text = path.read_text()
    assert old in text
    path.write_text(text.replace(old, new))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("old", "new", "answer"),
    [
        ("", "", "still"),
        (COUNT, LOCKED_COUNT, "gone"),
        ('"open sesame"', '"another password"', "unclear"),
    ],
    ids=["unchanged", "fixed", "refused"],
)
def test_a_race_in_process(project, old, new, answer):
    edit(
        project.folder / "members.py",
        "import time",
        "import threading, time\nLOCK = threading.Lock()",
    )
    edit(project.folder / "members.py", old, new)
    assert project("--json", "again", VISITS, "-j", 1).last("summary")[answer] == 1


@pytest.mark.slow
@pytest.mark.needs("ptrace", "redis")
def test_a_race_of_processes_passes_only_once_it_is_fixed(project):
    assert project("replay", NUMBERS, "--lenient").code == 5
    file = project.folder / "cached" / "app.py"
    edit(
        file, 'int(store.get("last") or 0) + 1\n    store.set("last", number)', 'store.incr("last")'
    )
    assert project("--json", "again", NUMBERS, "-j", 1).last("summary")["gone"] == 1
