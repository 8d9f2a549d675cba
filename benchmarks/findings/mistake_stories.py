"""Minimize the findings of `mistakes.py --out FOLDER`, and recheck them after two edits.

    python benchmarks/findings/mistake_stories.py FOLDER [MISTAKE ...] [--steps minimize timers fixed]

`minimize` gives the size of the story, and the CPU seconds of all processes until it is printed and until the
command ends. `timers` makes the heartbeats and the election timeouts 30 % longer, after which `demi again`
has to say "still". `fixed` takes the mistake away, after which it must not. All commands use one core.
Each project and its outputs stay in `FOLDER/stories`, and a step that has a result there is not repeated.
"""

from __future__ import annotations

import argparse
import re
import shutil
import subprocess
import sys
import time
from pathlib import Path

sys.path.append(str(Path(__file__).parents[1]))

from causal_sequences import POLL_SECONDS, read_cpu_seconds
from measuring import adopt_orphans

from demi.render.chart.model import chart_of
from demi.trace.codec import load

EDITS = {"timers": ("{heartbeat}", "260ms"), "fixed": ("{mistake}", "none")}
ANSWERS = {0: "gone", 1: "still", 5: "unclear"}
OPTIONS = "--target", "target.py:target", "-j", "1"
_STORY = re.compile(r"^(VIOLATED|POSSIBLE)", re.MULTILINE)


def run_demi(project: Path, *arguments: str) -> tuple[int, float, float]:
    """Return the exit code of a command, and its CPU seconds until it prints a story and in all."""
    output, before, until_story = project / f"{arguments[0]}.txt", read_cpu_seconds(), 0.0
    with output.open("w") as file:
        command = [sys.executable, "-m", "demi", *arguments, *OPTIONS]
        process = subprocess.Popen(command, cwd=project, stdout=file, stderr=file)
    while process.poll() is None:
        time.sleep(POLL_SECONDS)
        if not until_story and _STORY.search(output.read_text()):
            until_story = read_cpu_seconds() - before
    seconds = read_cpu_seconds() - before
    return process.returncode, until_story or seconds, seconds


def minimize(folder: Path, mistake: str, project: Path) -> str:
    project.mkdir(parents=True)
    for name in "target.py", "server":
        shutil.copy(folder / name, project)
    newest = max((folder / mistake).glob("*.jsonl"), key=lambda path: path.stat().st_mtime)
    shutil.copy(newest, project / "found.jsonl")
    _, until_story, seconds = run_demi(project, "minimize", "found.jsonl")
    before, after = (chart_of(load(project / f"found{part}.jsonl")) for part in ("", ".min"))
    operations = len(after.reproducer.operations) if after.reproducer else "all"
    size = f"{len(before.faults)} faults to {len(after.faults)}, with {operations} operations"
    return f"{size}; the story after {until_story:.0f} s, and the end after {seconds:.0f} s"


def recheck(minimized: Path, project: Path, old: str, new: str) -> str:
    shutil.copytree(minimized, project)
    target = project / "target.py"
    target.write_text(target.read_text().replace(old, new))
    code, _, seconds = run_demi(project, "again", "found.min.jsonl")
    return f"{ANSWERS.get(code, f'exit {code}')} after {seconds:.0f} s"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path)
    parser.add_argument("mistakes", nargs="*", help="by default all that have a violation")
    steps = ["minimize", *EDITS]
    parser.add_argument("--steps", nargs="+", choices=steps, default=steps)
    options = parser.parse_args()
    adopt_orphans()
    folder = options.folder.resolve()
    found = sorted({trace.parent.name for trace in folder.glob("*/kv-*.jsonl")})
    for mistake in options.mistakes or found:
        projects = folder / "stories" / mistake
        for step in options.steps:
            project, result = projects / step, projects / f"{step}.txt"
            if not result.exists():
                shutil.rmtree(project, ignore_errors=True)
                if step in EDITS:
                    result.write_text(recheck(projects / "minimize", project, *EDITS[step]))
                else:
                    result.write_text(minimize(folder, mistake, project))
            print(f"{mistake:22}{step:10}{result.read_text()}", flush=True)


if __name__ == "__main__":
    main()
