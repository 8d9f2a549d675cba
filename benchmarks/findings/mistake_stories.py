"""Minimize the findings of `mistakes.py --out FOLDER`, and recheck them after two edits.

    python benchmarks/findings/mistake_stories.py FOLDER [MISTAKE ...] [--steps minimize timers fixed]

The manual's figures are for those of `mistakes.py --seconds 150 --seed 20301`.

`minimize` is `demi fuzz` with the seed of the failing run alone. It gives the size of the story, and the CPU
seconds of all processes until the first story is printed and until the command ends. A failure at a fault
point has no run of its own, so its figures include the whole search. `timers` makes the heartbeats and the
election timeouts 30 % longer, after which `demi again` has to say "still". `fixed` takes the mistake
away, after which it must not. All commands use one core, and get Ctrl-C after `--cpu-seconds`.
With `--only-story` they get it after the first story, whose size is then given.
Each project and its outputs stay in `FOLDER/stories`, and a step that has a result there is not repeated.
"""

from __future__ import annotations

import argparse
import re
import shlex
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path

sys.path.append(str(Path(__file__).parents[1]))

from causal_sequences import POLL_SECONDS, read_cpu_seconds
from measuring import adopt_orphans

from demi.render.clusters.chart.model import chart_of
from demi.trace.codec import load

EDITS = {"timers": ("{heartbeat}", "260ms"), "fixed": ("{mistake}", "none")}
_ANSWER = re.compile(r"^(gone|still|unclear)\b", re.MULTILINE)
_STORY = re.compile(r"^(so far|VIOLATED|POSSIBLE)", re.MULTILINE)


def run_demi(options: argparse.Namespace, project: Path, *words: str) -> tuple[int, float, float]:
    """Return the exit code of a command, and its CPU seconds until it prints a story and in all."""
    output, before, until_story = project / f"{words[0]}.txt", read_cpu_seconds(), 0.0
    is_interrupted = False
    with output.open("w") as file:
        command = [*shlex.split(options.demi), *words, "-j", "1"]
        process = subprocess.Popen(command, cwd=project, stdout=file, stderr=file)
    while process.poll() is None:
        time.sleep(POLL_SECONDS)
        seconds = read_cpu_seconds() - before
        if not until_story and _STORY.search(output.read_text()):
            until_story = seconds
        is_told = options.only_story and until_story
        if (is_told or seconds > options.cpu_seconds) and not is_interrupted:
            process.send_signal(signal.SIGINT)
            is_interrupted = True
    seconds = read_cpu_seconds() - before
    return process.returncode, until_story or seconds, seconds


def minimize(options: argparse.Namespace, mistake: str, project: Path) -> str:
    project.mkdir(parents=True)
    for name in "target.py", "server":
        shutil.copy(options.folder / name, project)
    traces = (options.folder / mistake).glob("*.jsonl")
    found = load(max(traces, key=lambda path: path.stat().st_mtime))
    search = f"fuzz target.py:{options.target} --set mistake={mistake} --seed {found.header.seed}"
    _, until_story, seconds = run_demi(options, project, *search.split(), "-n", "1")
    if not any(project.glob("traces/*")):
        _, until_story, seconds = run_demi(options, project, *search.split())
    before = chart_of(found)
    after = chart_of(load(min(project.glob("traces/*.min.jsonl"))))
    operations = len(after.reproducer.operations) if after.reproducer else "all"
    size = f"{len(before.faults)} faults to {len(after.faults)}, with {operations} operations"
    return f"{size}; the story after {until_story:.0f} s, and the end after {seconds:.0f} s"


def recheck(options: argparse.Namespace, project: Path, old: str, new: str) -> str:
    shutil.copytree(project.with_name("minimize"), project)
    target = project / "target.py"
    target.write_text(target.read_text().replace(old, new))
    code, _, seconds = run_demi(options, project, "again", "1")
    answer = _ANSWER.search((project / "again.txt").read_text())
    return f"{answer[1] if answer else f'exit {code}'} after {seconds:.0f} s"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=lambda name: Path(name).resolve())
    parser.add_argument("mistakes", nargs="*", help="by default all that have a violation")
    steps = ["minimize", *EDITS]
    parser.add_argument("--steps", nargs="+", choices=steps, default=steps)
    parser.add_argument("--target", default="target", choices=["target", "checked"])
    parser.add_argument("--cpu-seconds", type=float, default=180)
    parser.add_argument("--only-story", action="store_true")
    parser.add_argument("--demi", default=f"{sys.executable} -m demi", help="another release")
    options = parser.parse_args()
    adopt_orphans()
    folder = options.folder
    found = sorted({trace.parent.name for trace in folder.glob("*/kv-*.jsonl")})
    for mistake in options.mistakes or found:
        projects = folder / "stories" / mistake
        for step in options.steps:
            project, result = projects / step, projects / f"{step}.txt"
            if not result.exists():
                shutil.rmtree(project, ignore_errors=True)
                if step in EDITS:
                    result.write_text(recheck(options, project, *EDITS[step]))
                else:
                    result.write_text(minimize(options, mistake, project))
            print(f"{mistake:22}{step:10}{result.read_text()}", flush=True)


if __name__ == "__main__":
    main()
