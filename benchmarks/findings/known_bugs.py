"""Reproduce public bug reports of servers, and recheck each finding on other releases and after edits.

    python benchmarks/findings/known_bugs.py RELEASES WORK [SUBJECT ...] [--steps find edits partial fixed]

`subjects.py` lists the reports. `RELEASES/SYSTEM-VERSION`, or its `bin`, holds the programs of one release,
and goes first on the PATH. Redis, PostgreSQL, MongoDB and etcd to 3.4 come from conda-forge, Galera from
Debian, and NATS and later releases of etcd are built from their Go modules. Patroni (`patroni[etcd3]` with
`psycopg2-binary`) and PySyncObj are virtual environments, and Raft is a GOPATH. MongoDB needs `pymongo<4.11`.

`find` searches the affected release with one process until the first finding, which counts if its trace has
the report's mark, and minimizes it. The other steps run `demi again` on a copy of that project: after edits
that fix nothing and after a partial fix, where "gone" is wrong, and after the fix, where "still" is. The row
of the fix also says whether a run that failed there has the mark.
The projects and results stay in WORK, and only missing ones are made, so a run can be resumed.

The targets for Jepsen's findings name only the kinds of faults, and have no scenario. The subjects that end
in `-upgrade` are supported upgrades of correct servers, in which a search must find nothing.

CPU time is that of demi and all programs. A step gets Ctrl-C once it has used `--cpu-seconds`, and a search
once it has used `--search-seconds` without a finding.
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
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from functools import cache, partial
from pathlib import Path
from typing import Any, NamedTuple

sys.path.append(str(Path(__file__).parents[1]))

from causal_sequences import POLL_SECONDS, list_originals, read_cpu_seconds
from measuring import adopt_orphans
from subjects import JEPSEN, REPORTS, UPGRADES, Edit, Subject

ROOT = Path(__file__).resolve().parents[2]
STEPS = "find", "edits", "partial", "fixed"
ANSWERS = {0: "gone", 1: "still", 5: "unclear"}


class Row(NamedTuple):
    """The result of one command. `name` is that of its edit, or else of its step."""

    step: str
    name: str
    result: str
    seconds: int
    remark: str = ""


class Command(NamedTuple):
    """A finished command: its last message of each type, and its CPU time in all and up to the mark."""

    messages: Mapping[str, Any]
    code: int
    seconds: int
    seconds_to_save: int


@dataclass(frozen=True)
class Trial:
    """The steps for one subject."""

    subject: Subject
    folder: Path
    options: argparse.Namespace

    @property
    def found(self) -> Path:
        return self.folder / "found"

    def take(self, step: str) -> Iterator[Row]:
        subject = self.subject
        if step == "find":
            yield self._recall(step, step, subject.affected, self._find)
        elif not self._is_found():
            yield Row(step, step, "There is no finding", 0)
        else:
            fix = subject.fix if step == "fixed" else subject.partial_fix
            for name, edit in (subject.edits if step == "edits" else {step: fix}).items():
                if edit is not None:
                    recheck = partial(self._recheck, self.folder / name, edit)
                    yield self._recall(step, name, edit.release or subject.affected, recheck)

    def _recall(
        self, step: str, name: str, release: str, measure: Callable[[str], tuple[str, int, str]]
    ) -> Row:
        """Return a stored row, or else measure it with a release."""
        file = self.folder / f"{name}.json"
        if not (self.options.releases / release).is_dir():
            return Row(step, name, f"{self.options.releases / release} is missing", 0)
        if not file.exists():
            result = measure(release)
            file.write_text(json.dumps(result), "utf-8")
        return Row(step, name, *json.loads(file.read_text("utf-8")))

    def _find(self, release: str) -> tuple[str, int, str]:
        shutil.rmtree(self.found, ignore_errors=True)
        self.found.mkdir(parents=True)
        target, *others = self.subject.files
        shutil.copy(ROOT / target, self.found / "target.py")
        for file in others:
            shutil.copy(ROOT / file, self.found)
        self._replace_texts(self.found, self.subject.variant)
        search = "fuzz", "target.py:target", f"--seed={self.options.seed}", *self.subject.options
        minimizing = ["--no-minimize"] if self.options.no_minimize else []
        done = self._run_demi(self.found, release, *search, *minimizing)
        if not self._is_found():
            return "Not found", done.seconds, f"exit code {done.code}"
        runs = done.messages.get("summary", {}).get("runs")
        return "Found", done.seconds_to_save, f"runs: {runs}; {done.seconds} s in all"

    def _is_found(self) -> bool:
        return any(map(self._has_mark, list_originals(self.found / "traces")))

    def _has_mark(self, trace: Path) -> bool:
        return re.search(self.subject.mark, trace.read_text("utf-8")) is not None

    def _replace_texts(self, project: Path, replacements: Mapping[str, str]) -> None:
        sources = ["target.py", *(Path(file).name for file in self.subject.files[1:])]
        for old, new in replacements.items():
            texts = {project / name: (project / name).read_text("utf-8") for name in sources}
            if not any(old in text for text in texts.values()):
                raise SystemExit(f"{self.subject.files[0]} no longer contains {old!r}")
            for path, text in texts.items():
                path.write_text(text.replace(old, new), "utf-8")
        if self.subject.build:
            subprocess.run(self.subject.build, cwd=project, check=True)

    def _recheck(self, project: Path, edit: Edit, release: str) -> tuple[str, int, str]:
        shutil.rmtree(project, ignore_errors=True)
        shutil.copytree(self.found, project)
        self._replace_texts(project, edit.texts)
        earlier = set(project.rglob("traces/*.jsonl"))
        # A search may also keep the original run as a finding, whose `still` would hide a wrong `gone`.
        finding = read_messages(self.found / "fuzz.jsonl").get("violation", {}).get("finding")
        done = self._run_demi(project, release, "again", *([str(finding["id"])] if finding else []))
        reason = done.messages.get("again", {}).get("reason", "")
        if edit is self.subject.fix and self.subject.mark:
            saved = set(project.rglob("traces/*.jsonl")) - earlier
            reason += "; A RUN HAS THE MARK" if any(map(self._has_mark, saved)) else "; no mark"
        return ANSWERS.get(done.code, "No answer"), done.seconds, reason

    def _run_demi(self, project: Path, release: str, *arguments: str) -> Command:
        programs = self.options.releases.resolve() / release
        folders = programs, programs / "bin", Path(sys.executable).parent
        path = os.pathsep.join([*map(str, folders), os.environ["PATH"]])
        output, before = project / f"{arguments[0]}.jsonl", read_cpu_seconds()
        with output.open("wb") as file:
            process = subprocess.Popen(
                [sys.executable, "-m", "demi", *arguments, "-j", "1", "--json"],
                cwd=project,
                env={**os.environ, "PATH": path},
                stdout=file,
            )
        seconds_to_save, limit = 0.0, min(self.options.search_seconds, self.options.cpu_seconds)
        has_mark = cache(self._has_mark)
        while process.poll() is None and read_cpu_seconds() - before < limit:
            time.sleep(POLL_SECONDS)
            if not seconds_to_save and any(map(has_mark, list_originals(project / "traces"))):
                seconds_to_save, limit = read_cpu_seconds() - before, self.options.cpu_seconds
        process.send_signal(signal.SIGINT)
        code, seconds = process.wait(), read_cpu_seconds() - before
        return Command(read_messages(output), code, round(seconds), round(seconds_to_save))


def read_messages(output: Path) -> dict[str, Any]:
    """Return the last message of each type in the output of a command."""
    messages = map(json.loads, output.read_text("utf-8").splitlines())
    return {message["type"]: message for message in messages}


def run_trials(
    subjects: Mapping[str, Subject], description: str | None, search_seconds: float = 900
) -> list[Row]:
    """Take the steps that the command line asks for, and print each row when it is known."""
    parser = argparse.ArgumentParser(description=description)
    parser.add_argument("releases", type=Path)
    parser.add_argument("work", type=Path)
    parser.add_argument("subjects", nargs="*", metavar="SUBJECT", help=", ".join(subjects))
    parser.add_argument("--steps", nargs="+", choices=STEPS, default=STEPS)
    parser.add_argument("--seed", type=int, default=0, help="0 begins with the scenarios")
    parser.add_argument("--cpu-seconds", type=float, default=900, help="for each command")
    parser.add_argument("--search-seconds", type=float, default=search_seconds)
    parser.add_argument("--no-minimize", action="store_true", help="end `find` with the finding")
    options = parser.parse_args()
    if unknown := [name for name in options.subjects if name not in subjects]:
        parser.error(f"there is no subject {unknown[0]}; choose from {', '.join(subjects)}")
    adopt_orphans()
    # A script that starts this one with `&` makes it ignore Ctrl-C, which the commands would inherit.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    print("| Subject | Step or edit | Result | CPU s | Remark |\n" + "|---" * 5 + "|")
    rows = []
    for name in options.subjects or subjects:
        trial = Trial(subjects[name], options.work / name, options)
        for row in (row for step in options.steps for row in trial.take(step)):
            print("|", " | ".join(map(str, (name, *row[1:]))), "|", flush=True)
            rows.append(row)
    return rows


if __name__ == "__main__":
    run_trials(REPORTS | JEPSEN | UPGRADES, __doc__, search_seconds=180)
