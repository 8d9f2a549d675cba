"""Measure a nightly search that is killed once and resumed.

    python benchmarks/clusters/long_search.py examples/jetstream.py FOLDER [--minutes 45] [--cpu-share 1]

The search runs in the new FOLDER with one worker. It gets SIGKILL after a third of the CPU minutes, is
resumed, and gets Ctrl-C when they are used up. At each quarter, this prints the proportional set size of all
its processes, and the size of the store, the traces and the temporary files. `FOLDER/output.txt` has demi's
lines, each after the CPU seconds so far.

demi's limits are wall time. So on a busy machine, `--cpu-share` says how much of a core the search can
expect, and the resumed search gets the limit that fits the share which the first part has had.
"""

from __future__ import annotations

import argparse
import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

import psutil

sys.path.append(str(Path(__file__).parents[1]))

from measuring import cpu_seconds_of_tree

POLL_SECONDS, POLLS_PER_MEMORY_SAMPLE = 1.0, 10
KILLED_SHARE = 1 / 3


def measure_memory(pid: int) -> float:
    """Return the megabytes of a process and its descendants, with shared pages counted once."""
    total = 0
    with suppress(psutil.Error):
        root = psutil.Process(pid)
        for process in (root, *root.children(recursive=True)):
            with suppress(psutil.Error):
                total += process.memory_full_info().pss
    return total / 1e6


def measure_disk(folder: Path) -> float:
    total = 0
    for parent, _, names in os.walk(folder):
        for name in names:
            with suppress(OSError):
                total += Path(parent, name).lstat().st_size
    return total / 1e6


class MeteredSearch:
    """Runs the parts of one search, and adds up their CPU time."""

    def __init__(self, target: Path, folder: Path, seed: int, seconds: float) -> None:
        self.cpu_seconds = 0.0
        self._folder, self._seconds = folder, seconds
        self._command = [sys.executable, "-m", "demi", "fuzz", str(target), "--nightly", "-v"]
        self._command += ["-j", "1", "--seed", str(seed)]
        self._quarter, self._peak = 1, 0.0
        (folder / "tmp").mkdir(parents=True)

    def run(self, until: float, ending: signal.Signals, cpu_share: float, *options: str) -> None:
        """Search until the CPU seconds of all parts reach `until`, and then send a signal."""
        limit = (self._seconds - self.cpu_seconds) / cpu_share
        process = subprocess.Popen(
            [*self._command, "--max-time", f"{max(limit, 60):.0f}s", *options],
            cwd=self._folder,
            env={**os.environ, "TMPDIR": str(self._folder / "tmp"), "PYTHONUNBUFFERED": "1"},
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )
        reader = threading.Thread(target=self._copy_output, args=(process.stdout,), daemon=True)
        reader.start()
        previous, polls = 0.0, 0
        while process.poll() is None and self.cpu_seconds < until:
            time.sleep(POLL_SECONDS)
            # The sum falls when a process ends whose time nobody inherits.
            current = cpu_seconds_of_tree(process.pid)
            self.cpu_seconds += max(0.0, current - previous)
            previous, polls = current, polls + 1
            if polls % POLLS_PER_MEMORY_SAMPLE == 0:
                self._peak = max(self._peak, measure_memory(process.pid))
            if self.cpu_seconds >= self._quarter * self._seconds / 4:
                self._print_quarter(process.pid)
        process.send_signal(ending)
        print(
            f"exit code {process.wait()} after {self.cpu_seconds / 60:.1f} CPU minutes", flush=True
        )
        reader.join(10)
        if process.returncode not in (0, 1, 130, -ending):
            sys.exit(f"the search has failed; see {self._folder / 'output.txt'}")

    def _copy_output(self, lines: Iterable[str]) -> None:
        with (self._folder / "output.txt").open("a", buffering=1) as file:
            for line in lines:
                file.write(f"{self.cpu_seconds:6.0f} {line}")

    def _print_quarter(self, pid: int) -> None:
        memory = measure_memory(pid)
        sizes = (
            f"{name} {measure_disk(self._folder / name):.1f}" for name in (".demi", "traces", "tmp")
        )
        print(
            f"quarter {self._quarter}: memory {memory:.0f} MB, at most {max(memory, self._peak):.0f};"
            f" MB on disk: {', '.join(sizes)}",
            flush=True,
        )
        self._quarter, self._peak = self._quarter + 1, 0.0


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("target", type=Path)
    parser.add_argument("folder", type=Path)
    parser.add_argument("--minutes", type=float, default=45)
    parser.add_argument("--cpu-share", type=float, default=1)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument(
        "--no-kill", action="store_true", help="let one process search all the time"
    )
    options = parser.parse_args()
    seconds, folder, began = 60 * options.minutes, options.folder.resolve(), time.monotonic()
    search = MeteredSearch(options.target.resolve(), folder, options.seed, seconds)
    list_findings = [sys.executable, "-m", "demi", "findings"]
    if options.no_kill:
        search.run(seconds, signal.SIGINT, options.cpu_share)
    else:
        search.run(KILLED_SHARE * seconds, signal.SIGKILL, options.cpu_share)
    subprocess.run(list_findings, cwd=folder, check=False)
    while search.cpu_seconds < seconds:
        share = search.cpu_seconds / (time.monotonic() - began)
        search.run(seconds, signal.SIGINT, share, "--resume")
    subprocess.run(list_findings, cwd=folder, check=False)


if __name__ == "__main__":
    main()
