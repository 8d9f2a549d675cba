"""Make what users of a release have stored: traces, findings, a killed hunt, explorations.

    python tests/kept/record.py BIN tests/kept/COMMIT      once, with the release of that commit

BIN: the folder of programs of an environment with that release, its extras and pytest.  The folder of the
commit holds what was written against it: `programs`, `settings` and `answers.toml`, which `test_kept.py`
compares, and whose table `[record]` says what to record.  The rest is made here, and never again:
a later demi has to read it as it is.
"""

from __future__ import annotations

import gzip
import os
import shlex
import shutil
import sqlite3
import subprocess
import sys
import tempfile
import time
import tomllib
from pathlib import Path

sys.path.append(str(Path(__file__).parents[1]))  # for the scratch servers

from kept_servers import server_variables


def main(programs: Path, folder: Path) -> None:
    plan = tomllib.loads((folder / "answers.toml").read_text("utf-8"))["record"]
    place = Path(tempfile.mkdtemp())
    shutil.copytree(folder / "programs", place, dirs_exist_ok=True)
    environment = {k: v for k, v in os.environ.items() if not k.startswith("DEMI_")}

    def demi(line: str) -> None:
        words = [str(programs / "demi"), "-q", *shlex.split(line)]
        done = subprocess.run(words, cwd=place, env=environment, capture_output=True, check=False)
        print(done.returncode, line, flush=True)

    if "build" in plan:
        subprocess.run(shlex.split(plan["build"]), cwd=place, check=True)
    for race in plan.get("races", ()):
        with server_variables(race.get("server", "")) as variables:
            words = [programs / "python", "-m", "pytest", "-q", "--demi-races", race["test"]]
            done = subprocess.run(words, cwd=place, env=environment | variables, check=False)
        print(done.returncode, race["test"], flush=True)
    for target in plan["hunts"]:
        demi(f"fuzz {target} --seed 1 -j 1 -n 400")
    demi("findings mark 1 --link https://example.org/issues/7")
    for target, seeds in plan.get("runs", {}).items():
        for seed in range(1, seeds + 1):
            demi(f"run {target} --seed {seed}")
    for target in plan.get("shipped", ()):
        demi(f"run {target} --seed 1 --out traces/shipped")
    for name, line in plan.get("explorations", {}).items():
        demi(f"explore {line} {plan['bounds']} --resume {name}.resume")
    if "killed" in plan:
        record_killed_hunt(programs / "demi", plan["killed"], place, environment)
    shutil.copytree(place / ".demi", folder / "store", ignore=shutil.ignore_patterns(".gitignore"))
    for file in sorted((place / "traces").rglob("*.jsonl")):
        packed = folder / file.relative_to(place).with_name(f"{file.name}.gz")
        packed.parent.mkdir(parents=True, exist_ok=True)
        packed.write_bytes(gzip.compress(file.read_bytes(), 9, mtime=0))
    for file in place.glob("*.resume"):
        shutil.copy(file, folder)
    here = Path(__file__).resolve().parent
    look = subprocess.run(
        [programs / "python", here / "promised.py"], capture_output=True, check=True
    )
    (folder / "interface.json").write_bytes(look.stdout)
    words = [
        programs / "python",
        "-m",
        "pytest",
        "-c",
        os.devnull,
        "--rootdir",
        here,
        "--noconftest",
        "-o",
        f"pythonpath={here.parent.resolve()}",
        "-k",
        f"command and {folder.name}",
        here / "test_kept.py",
    ]
    subprocess.run(words, cwd=place, env={**environment, "RECORD": folder.name}, check=False)


def record_killed_hunt(
    program: Path, arguments: str, place: Path, environment: dict[str, str]
) -> None:
    """Start a hunt, and kill it as soon as it has stored its progress."""
    words = [str(program), "-q", "fuzz", *arguments.split(), "--seed", "1"]
    words += ["-j", "1", "-n", "1000000"]
    process = subprocess.Popen(words, cwd=place, env=environment)
    query = "SELECT COUNT(*) FROM campaigns WHERE rest != ''"
    while not sqlite3.connect(place / ".demi" / "demi.db").execute(query).fetchone()[0]:
        time.sleep(0.5)
    process.kill()
    process.wait()


if __name__ == "__main__":
    main(Path(sys.argv[1]), Path(sys.argv[2]))
