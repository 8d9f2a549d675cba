"""Reproduce public bug reports of servers, and recheck each finding on other releases and after edits.

    python benchmarks/known_bugs.py RELEASES WORK [REPORT ...] [--steps find unfixed edits fixed]

`RELEASES/SYSTEM-VERSION`, or its `bin`, holds the programs of one release, and goes first on the PATH. Redis
comes from conda-forge (`redis-server`), NATS as a Go module, and Patroni from PyPI (`patroni[etcd3]` with
`psycopg2-binary`).

`find` searches the affected release with one process until the first finding, which counts if its trace has
the report's mark. `minimize` reduces it. The other steps run `demi again` on a copy of that project: on
another unfixed release and after edits that fix nothing, where "gone" is wrong, and on the fixed release,
where "still" is. The projects stay in WORK, so the steps can be taken one at a time.

CPU time is that of demi and all programs. A step that has used `--cpu-seconds` gets Ctrl-C.
"""

from __future__ import annotations

import argparse
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from causal_sequences import POLL_SECONDS, list_originals, read_cpu_seconds
from clusters import adopt_orphans

ROOT = Path(__file__).resolve().parent.parent
STEPS = "find", "minimize", "unfixed", "edits", "fixed"


@dataclass(frozen=True)
class Report:
    """A public report. `mark` is a regular expression, and an edit replaces a text in the target."""

    target: str
    affected: str
    unfixed: str
    fixed: str
    mark: str
    edits: Mapping[str, tuple[str, str]] = field(default_factory=dict)


REPORTS = {
    "redis-12761": Report(
        "benchmarks/known/redis_12761.py",
        affected="redis-7.2.3",
        unfixed="redis-7.2.4",
        fixed="redis-7.2.11",
        mark="corrupted cluster config",
        edits={
            "logging": ("--appendonly", "--loglevel debug --appendonly"),
            "timers": ("--appendonly", "--hz 5 --cluster-node-timeout 8000 --appendonly"),
            "names": ("--appendonly", "--cluster-config-file members.conf --appendonly"),
            "clients": ("faults=", "period=3, faults="),
        },
    ),
    "nats-5644": Report(
        "examples/jetstream_bucket.py",
        affected="nats-2.10.18",
        unfixed="nats-2.10.16",
        fixed="nats-2.10.19",
        # The replicas also differ if one has deleted its stream as an orphan, which is another bug.
        mark=r"(?s)\A(?!.*orphaned stream).*replicas_agree/",
        edits={
            "logging": ("-js", "-D -js"),
            "names": ("-n {name}", "-n server-{name}"),
            "clients": ("period=2", "period=3"),
        },
    ),
    "patroni-3403": Report(
        "benchmarks/known/patroni_3403.py",
        affected="patroni-4.0.5",
        unfixed="patroni-4.0.4",
        fixed="patroni-4.0.7",
        mark="(?s)_load_machines_cache.*Demoting self",
        edits={
            "logging": ('"scope"', '"log": {"level": "DEBUG"}, "scope"'),
            "timers": ('"failsafe_mode"', '"loop_wait": 7, "failsafe_mode"'),
            "names": ('"demo"', '"production"'),
        },
    ),
}


@dataclass(frozen=True)
class Trial:
    """The steps for one report. Each yields rows: its name, its result and its CPU seconds."""

    report: Report
    folder: Path
    options: argparse.Namespace

    def take(self, step: str) -> Iterator[tuple[str, str, int]]:
        report, project = self.report, self.folder / "found"
        release = {"unfixed": report.unfixed, "fixed": report.fixed}.get(step, report.affected)
        if not (self.options.releases / release).is_dir():
            yield step, f"{self.options.releases / release} is missing", 0
        elif step == "find":
            shutil.rmtree(project, ignore_errors=True)
            project.mkdir(parents=True)
            shutil.copy(ROOT / report.target, project / "target.py")
            search = "fuzz", "target.py", f"--seed={self.options.seed}", "--no-minimize"
            summary, seconds = self._run_demi(project, release, *search)
            result = "Found" if self._is_found() else "Not found"
            if "runs" in summary:
                yield release, f"{result}; runs: {summary['runs']}", seconds
            else:
                yield release, f"Exit code {summary['exit_code']}", seconds
        elif not self._is_found():
            yield step, "There is no finding", 0
        elif step == "minimize":
            _, seconds = self._run_demi(project, release, "minimize")
            yield step, "Saved" if any(project.glob("traces/*.min.jsonl")) else "Not saved", seconds
        else:
            edits = report.edits if step == "edits" else {f"{release}, {step}": ("", "")}
            for name, (old, new) in edits.items():
                yield name, *self._recheck(self.folder / name.partition(",")[0], release, old, new)

    def _is_found(self) -> bool:
        traces = list_originals(self.folder / "found" / "traces")
        return any(re.search(self.report.mark, path.read_text("utf-8")) for path in traces)

    def _recheck(self, project: Path, release: str, old: str, new: str) -> tuple[str, int]:
        shutil.rmtree(project, ignore_errors=True)
        shutil.copytree(self.folder / "found", project)
        source = (project / "target.py").read_text("utf-8")
        if old not in source:
            raise SystemExit(f"{self.report.target} no longer contains {old!r}")
        (project / "target.py").write_text(source.replace(old, new), "utf-8")
        summary, seconds = self._run_demi(project, release, "again")
        answers = {0: "gone", 1: "still", 5: "unclear"}
        return answers.get(summary["exit_code"], "No answer"), seconds

    def _run_demi(self, project: Path, release: str, *arguments: str) -> tuple[dict[str, int], int]:
        """Return a command's last message with its exit code, and its CPU seconds."""
        programs = self.options.releases.resolve() / release
        path = os.pathsep.join([str(programs), str(programs / "bin"), os.environ["PATH"]])
        output, before = project / f"{arguments[0]}.jsonl", read_cpu_seconds()
        with output.open("wb") as file:
            process = subprocess.Popen(
                [sys.executable, "-m", "demi", *arguments, "-j", "1", "--json"],
                cwd=project,
                env={**os.environ, "PATH": path},
                stdout=file,
            )
        while process.poll() is None and read_cpu_seconds() - before < self.options.cpu_seconds:
            time.sleep(POLL_SECONDS)
        process.send_signal(signal.SIGINT)
        code = process.wait()
        last = json.loads(["{}", *output.read_text("utf-8").splitlines()][-1])
        return last | {"exit_code": code}, round(read_cpu_seconds() - before)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("releases", type=Path)
    parser.add_argument("work", type=Path)
    parser.add_argument("reports", nargs="*", metavar="REPORT", help=", ".join(REPORTS))
    parser.add_argument("--steps", nargs="+", choices=STEPS, default=STEPS)
    parser.add_argument("--seed", type=int, default=0, help="0 begins with the scenarios")
    parser.add_argument("--cpu-seconds", type=float, default=900, help="for each command")
    options = parser.parse_args()
    if unknown := [name for name in options.reports if name not in REPORTS]:
        parser.error(f"there is no report {unknown[0]}; choose from {', '.join(REPORTS)}")
    adopt_orphans()
    # A script that starts this one with `&` makes it ignore Ctrl-C, which the commands would inherit.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    print("| Report | Release or edit | Result | CPU s |\n" + "|---" * 4 + "|")
    for name in options.reports or REPORTS:
        trial = Trial(REPORTS[name], options.work / name, options)
        for step in options.steps:
            for row in trial.take(step):
                print("|", " | ".join(map(str, (name, *row))), "|", flush=True)


if __name__ == "__main__":
    main()
