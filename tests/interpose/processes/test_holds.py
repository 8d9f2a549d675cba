"""`demi.hold` in a target with processes."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

import demi
from demi.core.errors import TargetError, UsageError
from demi.core.events import External
from demi.interpose.processes.program import Server
from demi.interpose.processes.world import ProcessWorld

SOURCE = r"""#include <pthread.h>
#include <stdio.h>
#include <unistd.h>
static void *work(void *name) {
    for (int round = 1; round < 3; round++) {
        sleep(1);
        dprintf(1, "%s%d\n", (char *)name, round);
    }
    return name;
}
int main(void) {
    pthread_t thread;
    pthread_create(&thread, 0, work, "b");
    work("a");
    return pthread_join(thread, 0);
}
"""


@pytest.fixture(scope="module")
def program(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("holds")
    (folder / "two.c").write_text(SOURCE)
    subprocess.run(
        ["cc", "-g", "-pthread", "two.c", "-o", "two"], cwd=folder, check=True, timeout=300
    )
    return folder / "two"


def printed(program: Path, *holds: External) -> str:
    world = ProcessWorld({"n": Server("./two", ends=True)}, beside=program.parent)
    try:
        world.reset(1)
        for hold in holds:
            world.take(world.offer([hold])[0])
        while events := world.enabled():
            world.take(events[0])
        return " ".join(world.speech[0].lines)
    finally:
        world.close()


@pytest.mark.slow
@pytest.mark.needs("ptrace", "cc")
def test_one_thread_waits_while_the_other_goes_on(program: Path) -> None:
    assert printed(program) == "a1 b1 a2 b2"
    assert printed(program, demi.hold("n", "two.c:7", visit=3)) == "a1 b1 b2 a2"
    assert printed(program, demi.hold("n", "two.c:7", seconds=5)) == "b1 b2 a1 a2"
    with pytest.raises(TargetError):
        printed(program, demi.hold("n", "two.c:2"))


def test_a_line_needs_its_file_and_number() -> None:
    with pytest.raises((TargetError, UsageError)):
        demi.hold("n", "two.c")
