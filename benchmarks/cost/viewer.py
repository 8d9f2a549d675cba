"""How long the viewer takes to open a trace, and to answer a key.

    python benchmarks/cost/viewer.py [EVENTS ...]

Each trace is a violating run of five nodes with source lines and times, in a headless terminal of 160 by 50.
The figures are CPU times, without the start of Python and its imports. A key includes drawing the screen.
"""

from __future__ import annotations

import asyncio
import sys
import tempfile
import time
from pathlib import Path
from statistics import median

from demi.cli.commands.view import ViewRequest, make_viewer
from demi.core.invariant import Detail, Verdict, Violation
from demi.trace.codec import save
from demi.trace.model import Entry, Footer, RunHeader, Trace
from demi.viewer.app import Viewer

NODES = tuple(f"n{number}" for number in range(1, 6))
KEYS = ["up"] * 20 + ["page_up", "cause", "effect", "first", "down", "last", "deciding"] * 3


def make_trace(events: int) -> Trace:
    """Return a run in which the nodes pass log entries around."""

    def event_id(index: int) -> str:
        return f"{NODES[index % 5]}>{NODES[(index + 1) % 5]}:Append#{index // 5 + 1}"

    entries = []
    for index in range(events):
        frame = {
            "file": "benchmarks/cost/viewer.py",
            "line": 20 + index % 40,
            "function": "forward",
        }
        sender = {"kind": "sent", "node": NODES[index % 5], "task": "", "frames": [frame]}
        entries.append(
            Entry(
                event_id(index),
                event_id(index - 1) if index else "",
                {"hop": index, "payload": "x" * 40},
                (event_id(index + 1),),
                delta={"seen": index},
                log=(f"appended entry {index}",),
                extra={"locations": [sender], "time": index / 1000},
            )
        )
    detail = Detail(NODES[:1], "an entry is lost", read=("n1.seen",))
    footer = Footer(Verdict.VIOLATED, "violation", events, Violation("kept", detail, events - 1))
    return Trace(RunHeader("ring", {}, NODES), tuple(entries), footer)


async def measure(path: Path) -> tuple[float, list[float]]:
    """Return the seconds until the first screen, and those of each key."""
    began = time.process_time()
    viewer: Viewer = make_viewer(path, ViewRequest())
    async with viewer.run_test(size=(160, 50)) as pilot:
        await pilot.pause(
            0
        )  # Without a delay, it would also wait for the reading in the background.
        opened, keys = time.process_time() - began, []
        viewer.model.pump(lambda: True)  # The rest is read in the background, between keys.
        for key in KEYS:
            began = time.process_time()
            viewer.action_act(key)
            await pilot.pause()
            keys.append(time.process_time() - began)
    return opened, keys


def main() -> None:
    print("| Events | Seconds to open | Milliseconds for a key: median (worst) |\n|---|---|---|")
    for events in map(int, sys.argv[1:] or ["5000", "50000"]):
        with tempfile.TemporaryDirectory() as folder:
            save(make_trace(events), path := Path(folder) / "ring.jsonl")
            opened, keys = asyncio.run(measure(path))
        print(f"| {events:,} | {opened:.2f} | {1000 * median(keys):.0f} ({1000 * max(keys):.0f}) |")


if __name__ == "__main__":
    main()
