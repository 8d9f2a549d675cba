"""Measure `demi fuzz` on real clusters, from the command to the causal sequence of its finding.

    python benchmarks/findings/causal_sequences.py FOLDER "TARGET [OPTION ...]" ... --seeds 71000 72000
    python benchmarks/findings/causal_sequences.py FOLDER

Each search gets a folder below FOLDER, which keeps its traces and its output. Its row is appended to
`FOLDER/rows.jsonl` when it ends, and a search that already has a row is not repeated, so the same command
resumes an interrupted measurement. In the end, all rows are printed as a table.

CPU time is that of demi and all programs. "Until saved" ends when the finding has been recorded and
confirmed, and "minimizing" is the rest. "Story" is the part of that until the report is printed.
Memory is the greatest sampled sum over all processes, in which shared pages count once.
A search that has used `--cpu-seconds` gets Ctrl-C, and its row says so.
`--library DIR` measures the release of demi in that folder. Several take turns, seed by seed, and "" is
this one. A second table has the medians.
"""

from __future__ import annotations

import argparse
import json
import os
import re
import shlex
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import suppress
from itertools import product
from pathlib import Path
from statistics import median
from typing import Any

sys.path.append(str(Path(__file__).parents[1]))

from measuring import adopt_orphans, cpu_seconds_of_tree

from demi.render.cause import find_cause
from demi.trace.clusters.sequence import sequence_of
from demi.trace.codec import load
from demi.trace.locations import bare_function

POLL_SECONDS = 0.5
POLLS_PER_SAMPLE = 10
COLUMNS = {
    "Search": "search",
    "Library": "library",
    "Seed": "seed",
    "Found in run": "run",
    "Faults and repairs as found": "found",
    "Minimized": "minimized",
    "Events": "events",
    "Lead": "lead",
    "Rows": "rows",
    "Tested": "tested",
    "CPU s until saved": "finding",
    "Minimizing": "minimizing",
    "Story": "story",
    "Wall s": "wall",
    "Peak MB": "megabytes",
    "Note": "note",
}
Row = dict[str, Any]


def read_cpu_seconds() -> float:
    """Return the CPU time of all processes that this one has started, directly or not."""
    return cpu_seconds_of_tree(os.getpid()) - time.process_time()


def find_descendants(pid: int) -> Iterator[int]:
    with suppress(OSError):
        for task in Path(f"/proc/{pid}/task").glob("*/children"):
            for child in map(int, task.read_text().split()):
                yield child
                yield from find_descendants(child)


def read_megabytes() -> int:
    kilobytes = 0
    for pid in find_descendants(os.getpid()):
        with suppress(OSError, IndexError):  # It has ended.
            text = Path(f"/proc/{pid}/smaps_rollup").read_text("utf-8")
            kilobytes += int(text.partition("Pss:")[2].split()[0])
    return kilobytes // 1024


def list_originals(traces: Path) -> list[Path]:
    return sorted(path for path in traces.glob("*.jsonl") if len(path.suffixes) == 1)


def is_failure(path: Path) -> bool:
    """Return whether a trace ends its search, which a merely possible violation does not."""
    violation = load(path).violation
    return violation is not None and violation.severity.fails()


def has_story(output: Path) -> bool:
    return b"\nVIOLATED" in output.read_bytes()


def watch(process: subprocess.Popen[bytes], traces: Path, cpu_limit: float) -> Row:
    """Wait for the end of a search, and return what it has cost."""
    cpu_before, began = read_cpu_seconds(), time.monotonic()
    row: Row = {"megabytes": 0}
    polls, saved, has_failed = 0, 0, False
    while process.poll() is None:
        time.sleep(POLL_SECONDS)
        polls += 1
        if len(originals := list_originals(traces)) > saved and not has_failed:
            saved, has_failed = len(originals), any(map(is_failure, originals))
            row["finding"] = round(read_cpu_seconds() - cpu_before)
        if has_failed and "story" not in row and has_story(traces.with_name("output.txt")):
            row["story"] = round(read_cpu_seconds() - cpu_before) - row["finding"]
        if polls % POLLS_PER_SAMPLE == 0:
            row["megabytes"] = max(row["megabytes"], read_megabytes())
            if "note" not in row and read_cpu_seconds() - cpu_before > cpu_limit:
                process.send_signal(signal.SIGINT)
                row["note"] = f"interrupted after {cpu_limit:g} CPU s"
    with suppress(
        ChildProcessError
    ):  # Programs that were restored from checkpoints are orphans now.
        while os.waitpid(-1, os.WNOHANG)[0]:
            pass
    total = round(read_cpu_seconds() - cpu_before)
    if any(traces.glob("*.min.jsonl")):
        row["minimizing"] = total - row.get("finding", total)
        row.setdefault("story", row["minimizing"])
    return {"finding": total, **row, "wall": round(time.monotonic() - began)}


def describe_finding(folder: Path, seed: int) -> Row:
    """Return the sizes of what a search has left in its folder."""
    originals = list_originals(folder / "traces")
    originals = [*filter(is_failure, originals)] or originals
    if not originals:
        return {"run": "Not found"}
    original = load(min(originals))
    assert original.violation is not None
    row: Row = {"run": original.header.seed - seed + 1, "found": original.externals}
    row["violation"] = original.violation.fingerprint
    if (path := min(originals).with_suffix(".min.jsonl")).exists():
        minimized = load(path)
        row["minimized"] = minimized.externals
        row["events"] = f"{len(original)} to {len(minimized)}"
        if (deciding := find_cause(minimized).deciding) and deciding.line:
            row["lead"] = bare_function(deciding.line)
        if sequence := sequence_of(minimized):
            row |= {"rows": len(sequence.rows), "tested": sequence.tested}
    return row


def measure(search: str, seed: int, library: str, options: argparse.Namespace) -> Row:
    """Make one search in a folder of its own."""
    target, *arguments = shlex.split(search)
    name = re.sub(r"\W+", "-", f"{search} {seed} {library}")[-120:]
    folder = options.folder / f"{name}{time.time_ns()}"
    folder.mkdir()
    target = os.path.abspath(target) if os.path.isfile(target) else target
    command = [sys.executable, "-m", "demi", "fuzz", target, "--seed", str(seed), "-j", "1"]
    paths = filter(None, (library, os.environ.get("PYTHONPATH")))
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join(map(os.path.abspath, paths))}
    with (folder / "output.txt").open("wb") as output:
        process = subprocess.Popen(
            [*command, *arguments], cwd=folder, env=environment, stdout=output, stderr=output
        )
        row = watch(process, folder / "traces", options.cpu_seconds)
    if process.returncode > 1:
        row.setdefault("note", f"exit code {process.returncode}")
    return row | describe_finding(folder, seed)


def print_medians(rows: list[Row]) -> None:
    """Print a line for each search and library. All but the whole time are those of minimized findings."""
    names = "minimizing", "minimized", "rows", "megabytes"
    print("\n| Search | Library | CPU s | Minimizing | Faults and repairs | Rows | Peak MB |")
    print("|---" * 7 + "|")
    for key in dict.fromkeys((row["search"], row["library"]) for row in rows):
        same = [row for row in rows if (row["search"], row["library"]) == key]
        whole = median(row["finding"] + row.get("minimizing", 0) for row in same)
        others = (median([row[name] for row in same if name in row] or [0]) for name in names)
        print("|", " | ".join(map(str, (*key, whole, *others))), "|")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path)
    parser.add_argument("searches", nargs="*", metavar="SEARCH", help="the arguments of demi fuzz")
    parser.add_argument("--seeds", type=int, nargs="+", default=[1])
    parser.add_argument("--cpu-seconds", type=float, default=300, help="for each search")
    parser.add_argument("--library", nargs="+", default=[""], metavar="DIR")
    options = parser.parse_args()
    options.folder.mkdir(parents=True, exist_ok=True)
    file = options.folder / "rows.jsonl"
    rows = [*map(json.loads, file.read_text().splitlines())] if file.exists() else []
    adopt_orphans()
    # A script that starts this one with `&` makes it ignore Ctrl-C, which the searches would inherit.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    for seed, search, library in product(options.seeds, options.searches, options.library):
        key = {"search": search, "seed": seed, "library": library}
        if not any(key.items() <= row.items() for row in rows):
            rows.append(key | measure(search, seed, library, options))
            with file.open("a") as opened:
                print(json.dumps(rows[-1]), file=opened)
    print("|", " | ".join(COLUMNS), "|\n" + "|---" * len(COLUMNS) + "|")
    for row in rows:
        print("|", " | ".join(str(row.get(name, "")) for name in COLUMNS.values()), "|")
    print_medians(rows)


if __name__ == "__main__":
    main()
