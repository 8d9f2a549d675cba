"""A busy loop is named by its function while the step still runs, and a loop that waits is not."""

import re
import subprocess

import pytest

from demi.core.phase import take_urgent_notices
from demi.interpose.processes.preemption import spinning
from demi.interpose.processes.programs import launch
from demi.interpose.processes.programs.program import Server
from demi.interpose.processes.syscalls import stops
from demi.interpose.processes.world import ProcessWorld

pytestmark = [pytest.mark.needs("ptrace", "go"), pytest.mark.slow]

SOURCE = """
package main

import ("os"; "time")

//go:noinline
func housekeeping(work chan int, polls bool) {
    for {
        if !polls {
            <-work
        }
        select {
        case <-work:
        default:
        }
    }
}

func main() {
    go housekeeping(make(chan int), os.Args[1] == "polls")
    time.Sleep(time.Hour)
}
"""


def list_busy_notices(folder, command):
    """Return the notices about busy threads that a start posts at once, and those that it keeps."""
    take_urgent_notices()
    world = ProcessWorld({"n1": Server(command)}, beside=folder)
    try:
        world.reset(0)
        kept = [text for text in world.notices.take() if "busy loop" in text]
        return take_urgent_notices(), kept
    finally:
        world.close()


def test_only_a_select_that_polls_is_named(tmp_path, monkeypatch):
    monkeypatch.setattr(spinning, "_cache_path", lambda: str(tmp_path / "loops.txt"))
    spinning._known_loops.cache_clear()
    for module in (launch, stops):
        monkeypatch.setattr(module, "BUSY_SECONDS", 1)
    (tmp_path / "store.go").write_text(SOURCE)
    subprocess.run(["go", "build", "-o", "store", "store.go"], cwd=tmp_path, check=True)
    assert list_busy_notices(tmp_path, "./store blocks") == ([], [])
    urgent, kept = list_busy_notices(tmp_path, "./store polls")
    assert urgent == kept
    assert len(kept) == 1
    assert re.search(
        r"main\.housekeeping \(store\.go:(8|9|12|13)\)", kept[0]
    )  # The loop can stop anywhere.
    # Now the loop is known, and is stopped before it has used any time.
    monkeypatch.setattr(stops, "leave_loop", None)
    assert list_busy_notices(tmp_path, "./store polls") == (kept, kept)
