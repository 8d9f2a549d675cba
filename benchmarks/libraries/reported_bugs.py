"""Search the releases of public bug reports with plain `demi fuzz`, and their fixed releases.

    python benchmarks/libraries/reported_bugs.py [NAME ...] [--seed 1] [--seconds 120] [--runs 1000] [--fixed]
                                       [--packages DIR]

Each target in `reported/` states the symptom of one report. Its pinned packages are installed from
PyPI into a folder of their own. `--strict` ends a search at a possible finding, too. A search is
interrupted when it has used its CPU seconds, and its CPU time includes that of the programs.

A POSSIBLE finding counts as found. There is no fixed release of grpclib or psycopg here. For Celery only the
reported symptom is searched, because a worker of the fixed release can still exit when Redis crashes. DBOS
counts as fixed from 2.30.0; the race is still found in 2.11.0.
"""

from __future__ import annotations

import argparse
import json
import os
import resource
import shutil
import subprocess
import sys
import tempfile
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

sys.path.append(str(Path(__file__).parents[1]))

from measuring import cpu_seconds_of_tree

TARGETS = Path(__file__).parent.resolve() / "reported"


class Releases(NamedTuple):
    """The packages that a report is about, and those that fix it ("" if there are none yet)."""

    affected: str
    fixed: str = ""
    symptom: str = ""
    """The invariant to search for, where the releases also fail in ways that are not reported."""


REPORTS = {
    "grpclib_216": Releases("grpclib==0.4.9"),
    "anyio_387": Releases("anyio==3.3.4", "anyio==3.5.0"),
    "apscheduler_285": Releases("APScheduler==3.5.1 setuptools==75.8.0", "APScheduler==3.10.4"),
    "urllib3_1252": Releases("urllib3==1.26.15", "urllib3==1.26.20"),
    "rq_1605": Releases("rq==1.10.1 redis==4.6.0", "rq==1.11.0 redis==4.6.0"),
    "celery_8030": Releases(
        "celery==5.3.6 kombu==5.3.4 redis==4.6.0",
        "celery==5.3.6 kombu==5.4.0 redis==4.6.0",
        "tasks_are_done",
    ),
    "psycopg_1275": Releases("psycopg[binary]==3.3.2 psycopg-pool==3.3.0"),
    "dbos_541": Releases("dbos==2.6.0", "dbos==2.30.0"),
}


def install(requirements: str, packages: Path) -> Path:
    """Return the folder that holds some pinned packages, installing them if necessary."""
    folder = packages / "".join(c if c.isalnum() or c == "." else "_" for c in requirements)
    if not folder.exists():
        uv = shutil.which("uv")
        pip = [uv, "pip"] if uv else [sys.executable, "-m", "pip"]
        options = ["--python", sys.executable, "--compile-bytecode"] if uv else []
        command = [*pip, "install", "-q", *options, "--target", folder, *requirements.split()]
        subprocess.run(command, check=True)
    return folder


def search(name: str, libraries: Path, seed: int, seconds: float, runs: int) -> str:
    """Run one search, and return its line of the report."""
    command = [sys.executable, "-m", "demi", "fuzz", TARGETS / f"{name}.py", "--seed", str(seed)]
    command += ["-n", str(runs), "-j", "1", "--strict", "--no-minimize", "--json"]
    command += ["--expect", REPORTS[name].symptom] if REPORTS[name].symptom else []
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    with tempfile.TemporaryDirectory() as folder, tempfile.TemporaryFile("w+") as output:
        environment = {**os.environ, "PYTHONPATH": str(libraries)}
        process = subprocess.Popen(command, cwd=folder, env=environment, stdout=output)
        while process.poll() is None and cpu_seconds_of_tree(process.pid) < seconds:
            with suppress(subprocess.TimeoutExpired):
                process.wait(1)
        process.terminate()  # A job in the background of a script ignores SIGINT.
        process.wait()
        output.seek(0)
        messages = [json.loads(line) for line in output]
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    used = after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime
    found = next((message for message in messages if "fingerprint" in message), None)
    last = messages[-1] if messages else {}
    if found is None:
        return f"{last.get('verdict', last)} after {last.get('runs', 0)} runs, {used:.0f} CPU s"
    return f"found {found['fingerprint']} in run {last.get('runs')}, {used:.0f} CPU s"


def main() -> None:
    """Print one line for each report."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("names", nargs="*", metavar="NAME", help="default: all reports")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--seconds", type=float, default=120, help="of CPU time for each search")
    parser.add_argument("--runs", type=int, default=1000, help="at most, in each search")
    parser.add_argument("--fixed", action="store_true", help="search the fixed releases")
    parser.add_argument("--packages", type=Path, default=Path.home() / ".cache" / "demi-reports")
    options = parser.parse_args()
    for name in options.names or REPORTS:
        if name not in REPORTS:
            parser.error(f"no report {name!r}; known: {', '.join(REPORTS)}")
        requirements = REPORTS[name].fixed if options.fixed else REPORTS[name].affected
        if requirements:
            libraries = install(requirements, options.packages.resolve())
            result = search(name, libraries, options.seed, options.seconds, options.runs)
            print(f"{name:16} {requirements}: {result}", flush=True)


if __name__ == "__main__":
    main()
