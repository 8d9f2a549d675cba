"""Are the guards of demi guarded?  Each row breaks one line of a copy of demi, and a test must then fail.

    python benchmarks/correctness/mutants.py              # all; some minutes
    python benchmarks/correctness/mutants.py svg sleep    # those whose name holds one of these words

A mutant that survives is a property that no test states.  A row whose text is no longer in its file ends the
script with an error, since a mutation that changes nothing proves nothing.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tempfile
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
SECONDS_MAX = 600  # for the tests of one mutant; longer, and nobody knows


@dataclass(frozen=True, slots=True)
class Mutant:
    """One change.  file: below demi/.  old, new: text that is there once, and what takes its place.

    tests: what has to notice, as arguments of pytest.
    """

    name: str
    file: str
    old: str
    new: str
    tests: str


MUTANTS = (
    Mutant(
        "dependence: steps that share a node may be swapped",
        "dpor/dependence.py",
        "if not common:\n            return False",
        "return False",
        "tests/dpor/test_explore.py",
    ),
    Mutant(
        "dependence: what belongs to no single node is ignored",
        "dpor/dependence.py",
        "common & (common - 1) or common >> self._nodes",
        "False",
        "tests/dpor/test_regressions.py",
    ),
    Mutant(
        "sleep sets: an event sleeps on after a dependent one",
        "dpor/depth_first.py",
        "q: other for q, other in asleep.items() if not dependent(other, footprint)",
        "q: other for q, other in asleep.items()",
        "tests/dpor/test_regressions.py tests/dpor/test_explore.py",
    ),
    Mutant(
        "sleep sets: nothing sleeps",
        "dpor/depth_first.py",
        "if asleep and self.sleeping:",
        "if False:",
        "tests/dpor/test_explore.py",
    ),
    Mutant(
        "bounds: one timer of a node too many",
        "dpor/bounds.py",
        "[event[1]] >= self._per_node",
        "[event[1]] > self._per_node",
        "tests/dpor/test_questions.py",
    ),
    Mutant(
        "bounds: one crash, drop or timer too many",
        "dpor/bounds.py",
        "self._counts[kind] >= most",
        "self._counts[kind] > most",
        "tests/dpor/test_questions.py",
    ),
    Mutant(
        "bounds: runs are one step too long",
        "dpor/depth_first.py",
        "len(self.frames) >= space.steps_max",
        "len(self.frames) > space.steps_max",
        "tests/dpor/test_questions.py",
    ),
    Mutant(
        "rest: the last message on its way is like any other",
        "dpor/dependence.py",
        "        return not leads_on",
        "        return False",
        "tests/dpor/test_questions.py",
    ),
    Mutant(
        "rest: an input that sends is like any other",
        "dpor/dependence.py",
        "return leads_on or bool(step.cancelled or step.lost)",
        "return False",
        "tests/dpor/test_questions.py",
    ),
    Mutant(
        "each: what is independent of a first violation is covered by it",
        "dpor/depth_first.py",
        "            frame.plan_without(event)\n",
        "",
        "tests/dpor/test_questions.py",
    ),
    Mutant(
        "each, optimal: the same for wakeup trees",
        "dpor/optimal.py",
        "(position == -1 and event not in node.broke)",
        "position == -1",
        "tests/dpor/test_questions.py",
    ),
    Mutant(
        "causal: a message that is lost teaches its receiver",
        "interpose/network/delivery.py",
        "        self._known[node] = before\n",
        "        pass\n",
        "tests/interpose/test_network.py",
    ),
    Mutant(
        "oracle: another violation is accepted",
        "minimizer/problem.py",
        "return violation.fingerprint in names and is_whole and not is_milder",
        "return is_whole and not is_milder",
        "tests/minimizer/test_minimize.py",
    ),
    Mutant(
        "codec: what is left of a payload that says nothing is dropped",
        "trace/codec.py",
        'return _encode(entry) + b"\\n"',
        'return _encode(msgspec.structs.replace(entry, group="")) + b"\\n"',
        "tests/trace/test_trace_codec.py",
    ),
    Mutant(
        "model: strict fifo lets a message overtake",
        "interpose/network/model.py",
        "return not guess",
        "return True",
        "tests/interpose/test_network.py",
    ),
    Mutant(
        "model: a mailbox gives any of its messages",
        "interpose/network/delivery.py",
        " and self._inbox[event[1]][0] == event",
        "",
        "tests/interpose/test_network.py",
    ),
    Mutant(
        "crash: a restart keeps the volatile state",
        "interpose/actors/world.py",
        "self._nodes[node] = self._factories[node]()",
        "self._old = getattr(self, '_old', {}); "
        "self._nodes[node] = (self._old.get(node) if handler == 'on_restart' else None) "
        "or self._factories[node](); self._old[node] = self._nodes[node]",
        "tests/interpose/test_faults.py",
    ),
    Mutant(
        "asyncio: a healed cut of one way holds new connections",
        "machine/lanes.py",
        "self.held.discard((src, dst))",
        "pass",
        "tests/interpose/aio/test_streams.py",
    ),
    Mutant(
        "stateful: what invariants remember is forgotten",
        "dpor/state_identity.py",
        "memory,\n            numbers.of_text(",
        "0,\n            numbers.of_text(",
        "tests/dpor/test_stateful.py",
    ),
    Mutant(
        "stateful with symmetry: what invariants remember is forgotten",
        "dpor/state_identity.py",
        "sent,\n            remembered,",
        "sent,\n            0,",
        "tests/dpor/test_stateful.py",
    ),
    Mutant(
        "svg: a flight goes from the receiver to the sender",
        "export/diagram_svg.py",
        'd="M{start} {above} L{x} {y}"',
        'd="M{x} {y} L{start} {above}"',
        "tests/export/test_formats.py",
    ),
    Mutant(
        "svg: a flight begins one row too low",
        "export/diagram_svg.py",
        "above = row.get(sent,",
        "above = row.get(sent + 1,",
        "tests/export/test_formats.py",
    ),
)


def noticed(mutant: Mutant, folder: Path) -> bool:
    """Does a test fail in a copy of the repository with this change?"""
    path = folder / "demi" / mutant.file
    text = path.read_text("utf-8")
    if text.count(mutant.old) != 1:
        sys.exit(f"{mutant.name}: its text is {text.count(mutant.old)} times in {mutant.file}")
    path.write_text(text.replace(mutant.old, mutant.new), "utf-8")
    words = [
        sys.executable,
        "-m",
        "pytest",
        *mutant.tests.split(),
        *("-m", ""),  # the slow ones too, but not the soak
        "-x",
        "-q",
        "-p",
        "no:cacheprovider",
    ]
    environment = {**os.environ, "PYTHONPATH": str(folder), "PYTHONDONTWRITEBYTECODE": "1"}
    try:
        done = subprocess.run(
            words,
            cwd=folder,
            env=environment,
            capture_output=True,
            timeout=SECONDS_MAX,
            check=False,
        )
    except subprocess.TimeoutExpired:
        sys.exit(f"{mutant.name}: its tests took more than {SECONDS_MAX} s")
    finally:
        path.write_text(text, "utf-8")
    if done.returncode not in (0, 1):
        sys.exit(
            f"{mutant.name}: pytest ended with {done.returncode}\n{done.stdout.decode()[-2000:]}"
        )
    return done.returncode == 1


def copied(folder: Path) -> None:
    """The repository in `folder`, which must be what Python imports there."""
    for name in (
        "demi",
        "tests",
        "examples",
        "traces",
        "targets",
        "docs",
        "pyproject.toml",
        "README.md",
    ):
        source = ROOT / name
        if source.is_dir():
            shutil.copytree(source, folder / name, symlinks=True)
        elif source.exists():
            shutil.copy(source, folder / name)
    asked = [sys.executable, "-c", "import demi; print(demi.__file__)"]
    environment = {**os.environ, "PYTHONPATH": str(folder)}
    found = subprocess.run(
        asked, cwd=folder, env=environment, capture_output=True, text=True, check=True
    )
    if not found.stdout.startswith(str(folder)):
        sys.exit(f"the tests would import {found.stdout.strip()}, not the copy")


def main(words: list[str]) -> int:
    """Try the mutants; the exit code is 1 when one survives."""
    chosen = [one for one in MUTANTS if not words or any(word in one.name for word in words)]
    survivors = 0
    with tempfile.TemporaryDirectory(prefix="demi-mutants-") as name:
        folder = Path(name).resolve()
        copied(folder)
        for mutant in chosen:
            killed = noticed(mutant, folder)
            survivors += not killed
            print(f"{'noticed ' if killed else 'SURVIVED'}  {mutant.name}", flush=True)
    print(f"{len(chosen) - survivors} of {len(chosen)} mutants were noticed")
    return int(survivors > 0)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
