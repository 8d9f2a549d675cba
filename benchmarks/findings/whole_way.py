"""Measure the CPU time from `demi fuzz`, through its minimization, to `gone` after the fix.

    python benchmarks/findings/whole_way.py FOLDER [SUBJECT ...] --seed 41001
    python benchmarks/findings/whole_way.py OTHER_FOLDER --seed 41001 --python OTHER/.venv/bin/python

The second command measures the demi of another environment. Both commands of demi use one core. A line gives
the CPU seconds of all processes, and their shares by the purposes of `run_log.py`. What is not part of a run,
such as demi's own start, is `other`. Starts and checkpoints are parts of the runs.

The stores need Go, and `etcd` needs etcd 3.4 or newer. Each project stays in FOLDER with its outputs and its
logs of runs. A subject that has a result there is not measured again.
"""

from __future__ import annotations

import argparse
import json
import re
import shutil
import subprocess
import sys
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

sys.path.append(str(Path(__file__).parents[1]))

from causal_sequences import read_cpu_seconds
from measuring import adopt_orphans

TOP = Path(__file__).parents[2]
STORES = TOP / "benchmarks/clusters/stores"
RUN_LOG = Path(__file__).with_name("run_log.py")
_ANSWER = re.compile(r"^(gone|still|unclear)\b", re.MULTILINE)


class Subject(NamedTuple):
    """A project with a bug. The fix replaces a text in one of its files."""

    make_project: Callable[[Path], None]
    search: str
    file: str
    faulty: str
    fixed: str


def copy_tutorial(project: Path) -> None:
    page = (TOP / "docs/start/tutorial.md").read_text()
    for code, name in re.findall(r"```python\n(# (\w+\.py)\n.*?)```", page, re.DOTALL):
        (project / name).write_text(code)


def copy_etcd(project: Path) -> None:
    target = (TOP / "examples/etcd_cluster.py").read_text()
    target = target.replace("--data-dir", "--unsafe-no-fsync --data-dir")
    (project / "target.py").write_text(target)


def plant_mistake(store: str, mistake: str, target: str = "target") -> Subject:
    def build(project: Path) -> None:
        beside = TOP / "tests/fuzzer/relays/project" if store == "snapshots" else STORES / "common"
        for folder in STORES / store, beside:
            shutil.copytree(folder, project, dirs_exist_ok=True)
        files = ["store.go"] if store == "snapshots" else []
        subprocess.run(["go", "build", "-o", "server", *files], cwd=project, check=True)

    search = f"target.py:{target} --set mistake={mistake}"
    return Subject(build, search, "target.py", "{mistake}", "none")


_UNSYNCED = "        print(*sorted(values), file=file, flush=True)\n"
SUBJECTS = {
    "tutorial": Subject(
        copy_tutorial,
        "cluster.py",
        "store.py",
        _UNSYNCED,
        f"{_UNSYNCED}        os.fsync(file.fileno())\n",
    ),
    "raft": plant_mistake("raft", "commit_unchecked"),
    "paxos": plant_mistake("paxos", "leader_reads"),
    "snapshots": plant_mistake("snapshots", "in_place", "go"),
    "etcd": Subject(copy_etcd, "target.py", "target.py", "--unsafe-no-fsync ", ""),
}


def measure_command(python: str, project: Path, *words: str) -> str:
    """Run a command of demi, and describe its cost."""
    name = words[0]
    log = project / f"{name}.runs"
    log.touch()
    before = read_cpu_seconds()
    with (project / f"{name}.txt").open("w") as output:
        command = [python, RUN_LOG, log, *words, "-j", "1"]
        subprocess.run(command, cwd=project, stdout=output, stderr=output, check=False)
    seconds = read_cpu_seconds() - before
    runs = [*map(json.loads, log.read_text().splitlines())]
    shares = Counter[str]()
    for run in runs:
        shares[run["purpose"]] += run["seconds"]
    shares["other"] = seconds - shares.total()
    parts = {part: sum(run.get(part, 0) for run in runs) for part in ("start", "checkpoints")}
    texts = (
        ", ".join(f"{purpose} {spent / seconds:.0%}" for purpose, spent in group)
        for group in (shares.most_common(), parts.items())
    )
    return f"{name} {seconds:.0f} s ({'; '.join(texts)})"


def measure_subject(options: argparse.Namespace, subject: Subject, project: Path) -> str:
    shutil.rmtree(project, ignore_errors=True)
    project.mkdir(parents=True)
    subject.make_project(project)
    words = *subject.search.split(), "--seed", str(options.seed)
    search = measure_command(options.python, project, "fuzz", *words)
    file = project / subject.file
    file.write_text(file.read_text().replace(subject.faulty, subject.fixed))
    check = measure_command(options.python, project, "again", "1")
    answer = _ANSWER.search((project / "again.txt").read_text())
    return f"{answer[1] if answer else 'no answer'}\n  {search}\n  {check}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=lambda name: Path(name).resolve())
    parser.add_argument("subjects", nargs="*", choices=SUBJECTS, help="by default all")
    parser.add_argument("--seed", type=int, required=True)
    parser.add_argument("--python", default=sys.executable, help="that of another release")
    options = parser.parse_args()
    adopt_orphans()
    for name in options.subjects or SUBJECTS:
        result = options.folder / f"{name}.txt"
        if not result.exists():
            result.write_text(measure_subject(options, SUBJECTS[name], options.folder / name))
        print(f"{name}: {result.read_text()}", flush=True)


if __name__ == "__main__":
    main()
