"""The tests that CPython ships, by hand on Linux and as a process of demi: how many end in the same way?

    python benchmarks/correctness/cpython_tests.py [MODULE[:CLASS]...] [--python /usr/bin/python3.11]
                                                   [--tests FOLDER]

--python: an interpreter with its tests (Debian: libpython3.11-testsuite); --tests: a folder that has its
package `test`, where they are not installed.  A class is run whole; tests that have no end there, as one
refusal ends a program, are run by themselves.  Each difference is a line, then one line for each module.

By hand they run in a network of their own (as root), so that nothing leaves this machine.
--known: a folder that keeps how they ended by hand, for the next time.
"""

from __future__ import annotations

import argparse
import json
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from demi.authoring.faults import input as put
from demi.core.errors import DemiError
from demi.interpose.processes.programs.program import Server
from demi.interpose.processes.world import ProcessWorld

MODULES = """
    test_socket test_subprocess test_signal test_threading test_poll test_select test_selectors test_epoll
    test_asyncio test_os test_posix test_httpservers test_socketserver test_multiprocessing_spawn
    test_multiprocessing_fork test_time
""".split()  # noqa: SIM905
MARK = "## "
REFUSED = "not supported"
"""In what demi says of a call that it does not have."""
LIST = """
import json, sys, unittest
from test import support
support.use_resources = ["network"] if "socketserver" in sys.argv[1] else []  # it asks for localhost
def names(suite):
    for one in suite:
        if isinstance(one, unittest.TestSuite): yield from names(one)
        else: yield one.id()
print(json.dumps([*names(unittest.defaultTestLoader.loadTestsFromName("test." + sys.argv[1]))]))
"""
RUN = f"""
import json, signal, sys, unittest
from test import support
support.use_resources = ["network"] if "socketserver" in sys.argv[1] else []  # it asks for localhost
signal.signal(signal.SIGINT, signal.default_int_handler)  # as in the foreground
out = sys.stdout
class Told(unittest.TestResult):
    def tell(self, test, how):
        print("\\n{MARK}" + json.dumps([test.id(), how]), file=out, flush=True)
    def addSuccess(self, test): self.tell(test, "ok")
    def addSkip(self, test, why): self.tell(test, "skipped")
    def addFailure(self, test, error): self.tell(test, "fails")
    def addError(self, test, error): self.tell(test, "fails")
    def addExpectedFailure(self, test, error): self.tell(test, "ok")
    def addSubTest(self, test, part, error):
        if error: self.tell(test, "fails")
unittest.defaultTestLoader.loadTestsFromName(sys.argv[1]).run(Told())
"""
APART = """
import fcntl, os, socket, struct, sys
fcntl.ioctl(socket.socket(), 0x8914, struct.pack("16sH22x", b"lo", 0x49))  # SIOCSIFFLAGS: up
os.execv(sys.argv[1], sys.argv[1:])
"""
KEEP_CLOCK = ["setpriv", "--bounding-set", "-sys_time", "--inh-caps", "-sys_time"]
"""A test of `time` sets the clock of the machine if it may."""
UNSHARE = ["unshare", "--net", "--uts", sys.executable, "-c", APART]
ALONE = [*KEEP_CLOCK, *UNSHARE] if not os.geteuid() else []


class Place(NamedTuple):
    """Where tests run.  python: the interpreter; seconds: of processor time of demi for a class."""

    python: str
    environment: Mapping[str, str]
    seconds: float
    known: Path | None


class Count(NamedTuple):
    """Tests that ended by hand, that ended as there, and that needed what demi refuses by its name."""

    total: int = 0
    same: int = 0
    refused: int = 0

    def plus(self, other: Count) -> Count:
        return Count(*(one + more for one, more in zip(self, other, strict=True)))


def ends(lines: Sequence[str]) -> dict[str, str]:
    """How tests ended; one that failed in a part has failed."""
    found: dict[str, str] = {}
    for line in lines:
        if line.startswith(MARK):
            name, how = json.loads(line.removeprefix(MARK))
            if found.get(name) != "fails":
                found[name] = how
    return found


def by_hand(place: Place, name: str) -> dict[str, str]:
    """On Linux."""
    kept = place.known / f"{name}.json" if place.known else None
    if kept and kept.exists():
        return dict(json.loads(kept.read_text()))
    found = _by_hand(place, name)
    if kept:
        kept.parent.mkdir(parents=True, exist_ok=True)
        kept.write_text(json.dumps(found))
    return found


def _by_hand(place: Place, name: str) -> dict[str, str]:
    with tempfile.TemporaryDirectory() as folder:
        try:
            done = subprocess.run(
                [*ALONE, place.python, "-c", RUN, name],
                check=False,
                capture_output=True,
                text=True,
                errors="replace",
                timeout=4 * place.seconds,
                cwd=folder,
                env={**place.environment},
            )
        except subprocess.TimeoutExpired as late:
            return ends((late.stdout or b"").decode("utf-8", "replace").splitlines())
    return ends(done.stdout.splitlines())


class Held(NamedTuple):
    """How tests ended as a process of demi.  why: the program did not; refused: what it asked for in vain."""

    ends: dict[str, str]
    why: str
    refused: frozenset[str]


def held(place: Place, name: str) -> Held:
    """As a process of demi."""
    world = ProcessWorld(
        {"n1": Server(environment=place.environment)},
        inputs={"run": lambda args: [place.python, "-c", RUN, args]},
    )
    why, until = "", time.process_time() + place.seconds
    try:
        world.reset(0)
        world.take(world.offer([put("n1", "run", name)])[0])
        while time.process_time() < until and (enabled := world.enabled()):
            world.take(enabled[0])
        if world.outputs[0].journal.busy:
            why = "is not over" if world.enabled() else "waits for ever"
    except DemiError as error:
        why = " ".join(str(error).split())[-400:]
    except Exception as error:
        why = f"{type(error).__name__}: {error}"
    try:
        refused = {*world.kernel.hosts[0].refused, *([why] if REFUSED in why else [])}
        return Held(ends(world.outputs[0].lines), why, frozenset(refused))
    finally:
        world.close()


def compare(place: Place, group: str, tests: Sequence[str], asked: frozenset[str]) -> Count:
    """The tests of a class.  asked: what their module asks for in vain before any test."""
    here = {test: how for test, how in by_hand(place, group).items() if test in tests}
    all_ = held(place, group) if here else Held({}, "", frozenset())
    same = refused = 0
    for test, how in here.items():
        one, found = all_, all_.ends.get(test)
        if found is None or (found != how and all_.refused - asked):
            one = held(place, test)
            found = one.ends.get(test, found)
        if found == how:
            same += 1
        else:
            names = ", ".join(sorted(one.refused - asked))
            refused += bool(names)
            print(f"  {test}: {how}, held {found or one.why or 'no end'}  {names}", flush=True)
    return Count(len(here), same, refused)


def main() -> None:
    """Compare modules."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("names", nargs="*", default=MODULES)
    parser.add_argument("--python", default=sys.executable)
    parser.add_argument("--tests", default="")
    parser.add_argument("--seconds", type=float, default=60)
    parser.add_argument("--known", type=Path)
    given = parser.parse_args()
    environment = {"PATH": "/usr/local/bin:/usr/bin:/bin", "LANG": "C.UTF-8"}
    if given.tests:
        environment["PYTHONPATH"] = given.tests
    place = Place(given.python, environment, given.seconds, given.known)
    for name in given.names:
        module, _, wanted = name.partition(":")
        listed = subprocess.run(
            [given.python, "-c", LIST, module],
            check=True,
            capture_output=True,
            text=True,
            env=environment,
        )
        groups: dict[str, list[str]] = {}
        for test in json.loads(listed.stdout.splitlines()[-1]):
            if test.startswith("unittest.loader."):  # It stands for a module that failed to load.
                sys.exit(f"{given.python} cannot load test.{module}. Name its tests with --tests.")
            groups.setdefault(test.rpartition(".")[0], []).append(test)
        count, asked = Count(), held(place, f"test.{module}.nothing").refused
        for group, tests in groups.items():
            if not wanted or group.endswith(f".{wanted}"):
                count = count.plus(compare(place, group, tests, asked))
        print(
            f"{module}: {count.total} by hand, {count.same} the same, {count.refused} refused by name,"
            f" {count.total - count.same - count.refused} differ",
            flush=True,
        )


if __name__ == "__main__":
    main()
