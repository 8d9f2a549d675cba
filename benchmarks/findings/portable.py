"""Record six findings on real servers, and replay and debug them as a colleague would.

    python benchmarks/findings/portable.py WORK --same 'COMMAND' --other 'COMMAND' [SUBJECT ...]

Each COMMAND starts the colleague's `demi`, for example through `setpriv`, and gets a copy of the project in
another folder. That of `--same` has the recorded Python and packages, and must replay strictly. That of
`--other` has other releases of both, and must reach the failure with `demi debug`. Findings that WORK already
has are used again. `KAFKA_HOME` names the jars of Kafka, whose finding is not minimized.
"""

from __future__ import annotations

import argparse
import json
import os
import shlex
import shutil
import subprocess
import sys
from pathlib import Path
from statistics import median

ROOT = Path(__file__).parents[2]
KNOWN = "benchmarks/findings/known"
SUBJECTS = {
    "redis": ("redis_everysec.py --strict", f"{KNOWN}/redis_everysec.py"),
    "etcd": ("etcd_no_fsync.py --strict", f"{KNOWN}/etcd_no_fsync.py", f"{KNOWN}/etcd_calls.py"),
    "pysyncobj": (
        "syncobj_early_reply.py",
        f"{KNOWN}/syncobj_early_reply.py",
        f"{KNOWN}/syncobj_store.py",
    ),
    "nats": ("jetstream.py --invariant nothing_lost", "examples/jetstream.py"),
    "raft": ("hashicorp_raft --invariant catches_up",),
    "kafka": ("kafka.py --set acks=1 --no-minimize", "benchmarks/clusters/large/kafka.py"),
}
"""The arguments of each search, and the files of its project."""


def run(command: str, folder: Path, log: Path) -> tuple[int, list[dict], float]:
    """Return the exit code, the JSON lines and the CPU seconds of a command."""
    before = sum(os.times()[2:4])
    done = subprocess.run(
        shlex.split(command),
        cwd=folder,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=False,
    )
    log.write_text(done.stdout + done.stderr)
    return (
        done.returncode,
        [*map(json.loads, done.stdout.splitlines())],
        sum(os.times()[2:4]) - before,
    )


def try_subject(name: str, options: argparse.Namespace) -> float:
    """Print a row of the table, and return the CPU seconds of `demi debug`."""
    search, *files = SUBJECTS[name]
    own, copy = options.work / name, options.work / f"{name}-of-a-colleague"
    if not any(own.glob("found/*.jsonl")):
        own.mkdir(parents=True, exist_ok=True)
        for file in files:
            shutil.copy(ROOT / file, own)
        limits = f"--seed {options.seed} -j 1 -n 200 --no-coverage --out found"
        run(f"{sys.executable} -m demi --json fuzz {search} {limits}", own, own / "fuzz.log")
    trace = max(
        own.glob("found/*.jsonl"), key=lambda path: (".min" in path.suffixes, path.stat().st_mtime)
    )
    shutil.rmtree(copy, ignore_errors=True)
    shutil.copytree(own, copy, ignore=shutil.ignore_patterns(".demi", "*.log"))
    copy.chmod(0o777)
    arguments = f"found/{trace.name} --target {search.split()[0]}"
    replayed, _, _ = run(
        f"{options.same} --json replay {arguments} --strict", copy, own / "replay.log"
    )
    code, messages, seconds = run(
        f"{options.other} --json debug {arguments}", copy, own / "debug.log"
    )
    found = [f"found again in run {one['runs']}" for one in messages if one.get("about") == "found"]
    debugged = f"exit {code}" if code else next(iter(found), "as recorded")
    print(
        f"| {name} | {'identical' if replayed == 1 else f'exit {replayed}'} | {debugged} | {seconds:.0f} |",
        flush=True,
    )
    return seconds


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("work", type=Path)
    parser.add_argument("subjects", nargs="*", default=[*SUBJECTS])
    parser.add_argument("--same", required=True)
    parser.add_argument("--other", required=True)
    parser.add_argument("--seed", type=int, default=81000)
    options = parser.parse_intermixed_args()
    print("| Finding | Strict replay | demi debug | CPU s |\n|---|---|---|---|")
    print(f"median: {median([try_subject(name, options) for name in options.subjects]):.0f} CPU s")


if __name__ == "__main__":
    main()
