"""Edit a mistake into a store, search for it, and see at which rank the report names the faulty function.

    python benchmarks/findings/places.py WORK [MISTAKE ...] [--demi "PATH/demi"] [--minimize]

The mistakes were written after the rules of `copies`, by the same model, and three have since led to
another order of the places. `--demi` measures another release, whose functions are those of `lead`,
`unusual` and `related`; it has them only with `--minimize`.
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
OPERATIONS = Path(__file__).parents[2] / "tests/fuzzer/relays/project"


class Store(NamedTuple):
    folders: list[Path]
    file: str
    build: str
    target: str = "target.py:target"


BUILDS = {
    "go": Store([GO_STORES / "common", GO_STORES / "raft"], "raft.go", "go build -o server ."),
    "snapshots": Store(
        [OPERATIONS, GO_STORES / "snapshots"],
        "store.go",
        "go build -o server store.go",
        "target.py:go --set every=100",
    ),
    "python": Store([STORES / "python"], "store.py", "true"),
    "c": Store([STORES / "c"], "store.c", "cc -w -g -O2 store.c -o server"),
    "rust": Store([STORES / "rust"], "store.rs", "rustc --edition 2024 -g -O store.rs -o server"),
}


class Mistake(NamedTuple):
    """The first `old` in a store becomes `new`."""

    store: str
    function: str
    old: str
    new: str = ""


MISTAKES = {
    "small-majority": Mistake(
        "go", "hasMajority", "2*count > len(n.peers)+1", "2*count >= len(n.peers)"
    ),
    "record-without-index": Mistake("go", "replaceFrom", "First: first, "),
    "append-not-synced": Mistake("snapshots", "add", "\tcheck(file.Sync())\n"),
    "data-not-installed": Mistake("snapshots", "install", "\tdata = maps.Clone(received.Data)\n"),
    "waits-for-old-index": Mistake("snapshots", "perform", "w.index = last()", "w.index = applied"),
    "snapshot-of-old-data": Mistake(
        "snapshots", "apply", "before := data", "before := snapshot.Data"
    ),
    "synced-before-flush": Mistake(
        "python", "write_snapshot", "file=file, flush=True", "file=file, flush=False"
    ),
    "opened-for-writing": Mistake("python", "load", '"a+"', '"w+"'),
    "oldest-record-wins": Mistake(
        "c",
        "replay",
        "find(one.key)->value = one.value",
        "if (!find(one.key)->value) find(one.key)->value = one.value",
    ),
    "size-of-pointer": Mistake("c", "put", "one, sizeof *one", "one, sizeof one"),
    "not-appending": Mistake("c", "open_log", " | O_APPEND"),
    "only-first-block": Mistake("rust", "recover", "file.read_to_end", "file.take(64).read_to_end"),
}
TWINS = {f"correct-{store}": Mistake(store, "", "") for store in BUILDS}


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
    names = (re.sub(r"\.func\d+|\[.*|::\{closure.*", "", frame["function"]) for frame in frames)
    return [*dict.fromkeys(re.split(r"[.:]", name)[-1] for name in names)], place.get(
        "line_count", 0
    )


def measure(name: str, options: argparse.Namespace) -> str:
    mistake = (MISTAKES | TWINS)[name]
    sources, file, build, target = BUILDS[mistake.store]
    folder = options.work / name
    shutil.rmtree(folder, ignore_errors=True)
    for source in sources:
        shutil.copytree(source, folder, dirs_exist_ok=True)
    text = (folder / file).read_text()
    assert mistake.old in text
    (folder / file).write_text(text.replace(mistake.old, mistake.new, 1))
    subprocess.run(build.split(), cwd=folder, check=True)
    command = [*shlex.split(options.demi), "--json", "fuzz", *target.split(), "-j", "1"]
    command += ["--seed", "1"]
    command += ["--max-time", options.max_time, *([] if options.minimize else ["--no-minimize"])]
    before = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
    output = subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False).stdout
    seconds = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - before
    (folder / "output.jsonl").write_text(output)
    messages = [*map(json.loads, output.splitlines())]
    reports = [one for kind in ("violation", "advisory") for one in messages if one["type"] == kind]
    if not reports:
        return f"not found in {seconds:.0f} s"
    if not (saved := (reports[0].get("minimized") or reports[0])["saved"]):
        return f"found too late to be recorded, after {seconds:.0f} s"
    functions, lines = list_functions(folder / saved)
    rank = functions.index(mistake.function) + 1 if mistake.function in functions else "-"
    return f"rank {rank}  {lines:3} lines  {seconds:3.0f} s  {' '.join(functions[:6])}"


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("work", type=Path)
    parser.add_argument("mistakes", nargs="*", default=[*MISTAKES], help=f"or {', '.join(TWINS)}")
    parser.add_argument("--demi", default="demi")
    parser.add_argument("--minimize", action="store_true")
    parser.add_argument("--max-time", default="90s")
    given = parser.parse_args()
    for one in given.mistakes:
        print(f"{one:22}{measure(one, given)}", flush=True)
