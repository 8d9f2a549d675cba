"""Edit a mistake into a store, search for it, and see at which rank the report names the faulty function.

    python benchmarks/findings/places.py WORK [MISTAKE ...] [--demi "PATH/demi"] [--minimize]

The mistakes were written after the rules of `copies`, by the same model. `--demi` measures another release,
whose functions are those of `lead`, `unusual` and `related`; it has them only with `--minimize`.
"""

from __future__ import annotations

import argparse
import json
import re
import resource
import shlex
import shutil
import subprocess
from pathlib import Path
from typing import NamedTuple

STORES = Path(__file__).with_name("places")
GO_STORES = Path(__file__).parents[1] / "clusters/stores"
BUILDS = {
    "go": ([GO_STORES / "common", GO_STORES / "raft"], "raft.go", "go build -o server ."),
    "python": ([STORES / "python"], "store.py", "true"),
    "c": ([STORES / "c"], "store.c", "cc -w -g -O2 store.c -o server"),
    "rust": ([STORES / "rust"], "store.rs", "rustc --edition 2024 -g -O store.rs -o server"),
}


class Mistake(NamedTuple):
    """The first `old` in a store becomes `new`."""

    language: str
    function: str
    old: str
    new: str = ""


MISTAKES = {
    "leader-no-sync": Mistake("go", "propose", "\tn.host.Sync()\n\tfor _", "\tfor _"),
    "replay-bound": Mistake(
        "go", "NewNode", "r.First <= n.lastIndex()+1", "r.First <= n.lastIndex()"
    ),
    "commit-bound": Mistake(
        "go", "advanceCommit", "match[peer] >= index", "match[peer] >= index-1"
    ),
    "vote-by-commit": Mistake(
        "go",
        "onVote",
        "m.LogTerm == lastTerm && m.Index >= n.lastIndex()",
        "m.Index >= n.snapshot.Index",
    ),
    "no-log-sync": Mistake(
        "python", "save", "    os.fsync(log.fileno())\n    values", "    values"
    ),
    "snapshot-of-log": Mistake(
        "python", "write_snapshot", "sorted(values), file", "sorted(logged), file"
    ),
    "first-line-only": Mistake("python", "load", "file.read().split()", "file.readline().split()"),
    "not-reopened": Mistake("c", "compact", "    close(log_fd); open_log();\n"),
    "last-key-dropped": Mistake(
        "c", "compact", "i < keys; i++)\n        if (table", "i < keys - 1; i++)\n        if (table"
    ),
    "old-value-logged": Mistake(
        "c",
        "put",
        "one->value = value;\n    write(log_fd, one, sizeof *one);",
        "write(log_fd, one, sizeof *one);\n    one->value = value;",
    ),
    "no-flush": Mistake("rust", "persist", "        self.log.flush().unwrap();\n"),
    "replies-at-once": Mistake(
        "rust",
        "on_add",
        'format!("copy {value} {client}"));',
        'format!("copy {value} {client}"));\n        self.send(client, "ok".into());',
    ),
}


def list_functions(trace: Path) -> tuple[list[str], int]:
    """Return the functions in the order in which a finding names them, and the lines of its first place."""
    footer = json.loads(trace.read_text().splitlines()[-1])
    places = [
        place for copies in footer.get("copies", [])[:1] for place in copies.get("places", [])
    ]
    place = places[0] if places else {}
    sequence = footer.get("sequence", {})
    leads = *sequence.get("leads", []), *sequence.get("handlers", [])
    frames = [*place.get("stack", []), *(one["first"] for one in place.get("functions", []))]
    frames += (lead["location"]["frames"][0] for lead in leads)
    names = (re.sub(r"\.func\d+|::\{closure.*", "", frame["function"]) for frame in frames)
    return [*dict.fromkeys(re.split(r"[.:]", name)[-1] for name in names)], place.get(
        "line_count", 0
    )


def measure(name: str, options: argparse.Namespace) -> str:
    mistake = MISTAKES[name]
    sources, file, build = BUILDS[mistake.language]
    folder = options.work / name
    shutil.rmtree(folder, ignore_errors=True)
    for source in sources:
        shutil.copytree(source, folder, dirs_exist_ok=True)
    text = (folder / file).read_text()
    assert mistake.old in text
    (folder / file).write_text(text.replace(mistake.old, mistake.new, 1))
    subprocess.run(build.split(), cwd=folder, check=True)
    command = [
        *shlex.split(options.demi),
        "--json",
        "fuzz",
        "target.py:target",
        "-j",
        "1",
        "--seed",
        "1",
    ]
    command += ["--max-time", options.max_time, *([] if options.minimize else ["--no-minimize"])]
    before = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
    output = subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False).stdout
    seconds = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - before
    (folder / "output.jsonl").write_text(output)
    messages = [*map(json.loads, output.splitlines())]
    reports = [one for kind in ("violation", "advisory") for one in messages if one["type"] == kind]
    if not reports:
        return f"not found in {seconds:.0f} s"
    functions, lines = list_functions(folder / (reports[0]["minimized"] or reports[0])["saved"])
    rank = functions.index(mistake.function) + 1 if mistake.function in functions else "-"
    return f"rank {rank}  {lines:3} lines  {seconds:3.0f} s  {' '.join(functions[:6])}"


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("work", type=Path)
    parser.add_argument("mistakes", nargs="*", default=[*MISTAKES])
    parser.add_argument("--demi", default="demi")
    parser.add_argument("--minimize", action="store_true")
    parser.add_argument("--max-time", default="90s")
    given = parser.parse_args()
    for one in given.mistakes:
        print(f"{one:18}{MISTAKES[one].function:16}{measure(one, given)}", flush=True)
