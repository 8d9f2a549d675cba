"""A project of a few short files, for the cases that the matrix's store cannot show."""

import shutil
from pathlib import Path
from textwrap import dedent

from tests.verdicts.matrix import Answer, Project

QUICK = "-j 1 --no-minimize --no-coverage --seed 0"
STORE = '{"n1": "python3 -S durable.py"}'
_IMPORTS = "import demi\nfrom wire import add, connect, read\n"


class SmallProject(Project):
    """The files of `small/`, with a `target.py` in which `servers` have the operations of a set."""

    def __init__(
        self, folder: Path, servers: str = STORE, options: str = "", rest: str = "", **programs: str
    ) -> None:
        self.folder = folder
        shutil.copytree(Path(__file__).with_name("small"), folder, dirs_exist_ok=True)
        call = f"demi.replicated('case', {servers}, connect=connect, add=add, read=read, {options})"
        (folder / "target.py").write_text(f"{_IMPORTS}target = {call}\n{dedent(rest)}")
        for name, source in programs.items():
            (folder / f"{name}.py").write_text(dedent(source))

    def edit(self, name: str, old: str, new: str) -> None:
        source = (self.folder / name).read_text()
        assert old in source
        (self.folder / name).write_text(source.replace(old, new))

    def fuzz(self, options: str = "-n 1") -> Answer:
        return self.demi(f"fuzz target.py {QUICK} {options}")

    def explore(self, options: str = "") -> Answer:
        return self.demi(f"explore target.py -j 1 --no-minimize --seed 1 --max-time 0 {options}")


class Jobs(SmallProject):
    """The queue and the worker of `small/jobs.py`."""

    def __init__(self, folder: Path, switches: str, options: str = "recovery=8") -> None:
        run = "python3 -S jobs.py switches"
        servers = repr({"db": f"{run} queue", "w1": f"{run} worker"})
        common = "endpoints=['db'], exactly_once=True, faults={'crash': ['w1']}"
        super().__init__(folder, servers, f"{common}, {options}")
        self.switch_to(switches)

    def switch_to(self, cell: str) -> None:
        (self.folder / "switches").write_text("".join(f"{word}\n" for word in cell.split()))
