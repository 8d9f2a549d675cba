"""Run the tests of Go's standard library on Linux and as a process of demi, and compare their outcomes.

    python benchmarks/correctness/go_tests.py [PACKAGE ...] [--built FOLDER]

The packages must keep to the loopback interface, as the default ones do with `-test.short`. `--built` keeps
the compiled tests, so that another version of demi can run the same ones.
"""

from __future__ import annotations

import argparse
import re
import subprocess
import tempfile
from contextlib import closing
from pathlib import Path

from demi.authoring.faults import input as put
from demi.core.errors import DemiError
from demi.interpose.processes.programs.program import Server
from demi.interpose.processes.world import ProcessWorld

PACKAGES = "os/exec", "os/signal", "io/ioutil", "context", "net/rpc"
OUTCOME = re.compile(r"^--- (PASS|FAIL|SKIP): (\S+)", re.MULTILINE)
MAX_STEPS = 20_000


def outcomes(output: str) -> dict[str, str]:
    return {name: outcome for outcome, name in OUTCOME.findall(output)}


def run_in_demi(command: list[str]) -> dict[str, str]:
    world = ProcessWorld({"n1": Server()}, inputs={"run": lambda args: command})
    with closing(world), world.batch():
        world.reset(0)
        try:
            world.take(world.offer([put("n1", "run")])[0])
            for _ in range(MAX_STEPS):
                if not world.enabled():
                    break
                world.take(world.enabled()[0])
        except DemiError as error:
            print(f"  {error.what}")
        return outcomes("\n".join(world.outputs[0].lines))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("packages", nargs="*", default=PACKAGES)
    parser.add_argument("--built", type=Path)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        for package in options.packages:
            program = (options.built or Path(folder)).resolve() / package.replace("/", "_")
            if not program.exists():
                subprocess.run(["go", "test", "-c", "-vet=off", "-o", program, package], check=True)
            command = [str(program), "-test.v", "-test.short", "-test.run=^Test"]
            done = subprocess.run(command, capture_output=True, text=True, cwd=folder, check=False)
            native, simulated = outcomes(done.stdout), run_in_demi(command)
            differences = [name for name in native if simulated.get(name) != native[name]]
            for name in differences:
                print(f"  {name}: {native[name]}, under demi {simulated.get(name, 'no end')}")
            same = len(native) - len(differences)
            print(f"{package}: {same} of {len(native)} end in the same way", flush=True)


if __name__ == "__main__":
    main()
