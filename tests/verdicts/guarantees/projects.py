"""The projects of the tests of guarantees."""

import shutil
from pathlib import Path
from textwrap import dedent

from small_cluster import SmallCluster

CASES = Path(__file__).with_name("cases")
_TARGET = """
import demi
from wire import ask, connect


def write(client, key, value):
    ask(client, "put", key, value)


def read(client, key):
    return ask(client, "get", key)


target = demi.replicated(
    "registers", {"n1": "python3 -S registers.py switches"}, connect=connect, write=write, read=read, %s
)


@target.scenario
def restart(run):
    yield run.seconds(%s)
    yield [demi.crash("n1"), demi.restart("n1")]
    yield run.seconds(4)
"""


class Project(SmallCluster):
    def table(self):
        """Return the rows of the last search's table by their names."""
        return {row["name"]: row for row in self.last("summary")["guarantees"]}

    def list_rows(self, state):
        return [name for name, row in self.table().items() if row["state"] == state]

    def list_fingerprints(self):
        return [row["fingerprint"] for row in self.messages if row["type"] == "violation"]


class Registers(Project):
    """The server of `cases/registers.py`, with a scenario that restarts it."""

    def __init__(self, folder, switches, options="faults=['crash']", seconds=4):
        self.folder = folder
        for name in "base.py", "wire.py":
            shutil.copy(CASES.parents[1] / "small" / name, folder)
        shutil.copy(CASES / "registers.py", folder)
        (folder / "target.py").write_text(dedent(_TARGET % (options, seconds)))
        self.plant(switches)

    def plant(self, defects):
        (self.folder / "switches").write_text("".join(f"{word}\n" for word in defects.split()))

    def restart(self, options=""):
        return self.fuzz(f"--scenario restart -n 1 --no-coverage {options}")
