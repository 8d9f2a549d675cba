"""Every runtime with files leaves the same disk after a power loss."""

import ast
import sys

import pytest
from needs import require

import demi
from demi.core.invariant import Detail, Violation
from demi.interpose.asyncio.host import Service
from demi.interpose.asyncio.world import AsyncioWorld
from demi.interpose.processes.world import ProcessWorld
from demi.interpose.threads.program import Program
from demi.interpose.threads.world import ThreadsWorld
from demi.machine.durability import UNDOES_RENAMES
from tests.machine.durability_cases import CASES, CASES_WITH_ERRORS, PLAIN, PROGRAM

MAX_SEEDS = 24
"""The rarest state of a case comes in one run in four, so that many seeds miss it once in a thousand."""
IN_MEMORY = "/demi-test-of-durability"
READS_CALLS = """
import sys
from itertools import groupby
for line in sys.stdin:
    runs = lambda text: [(letter, len([*group])) for letter, group in groupby(text)]
    print({name: runs(text) for name, text in run(line, "data").items()}, flush=True)
"""
"""It prints how often each letter repeats, since a long line would be cut in the log."""


class Runtime:
    """A world with one node, which makes the calls that it is given and then lists its files."""

    def __init__(self, name, folder):
        self.files = None
        self.has_processes = name == "processes"
        functions = {}
        exec(PROGRAM, functions)

        def call(_, code):
            self.files = functions["run"](code, IN_MEMORY)

        async def idle():
            pass

        if self.has_processes:
            require("ptrace")
            server = demi.Server([sys.executable, "-S", "do.py"], {"do.py": PROGRAM + READS_CALLS})
            self.world = ProcessWorld({"n1": server}, inputs={"do": lambda code: code})
        elif name == "asyncio":
            self.world = AsyncioWorld({"n1": Service(lambda host: idle())}, inputs={"do": call})
        else:
            (folder / "idle.py").write_text("def serve(): pass")
            program = Program(f"{folder / 'idle.py'}:serve")
            self.world = ThreadsWorld({"n1": program}, inputs={"do": call})

    def take(self, step):
        external = demi.input("n1", "do", step) if isinstance(step, str) else step
        taken = self.world.take(self.world.offer([external])[0])
        assert taken.failure is None, taken.failure
        if self.has_processes and isinstance(step, str):
            self.files = {
                name: "".join(letter * count for letter, count in runs)
                for name, runs in ast.literal_eval(taken.log[-1]).items()
            }

    def run(self, steps, seed):
        """Return the files after some steps and a restart, and the condition of a violation."""
        self.world.reset(seed)
        for step in *steps, demi.restart("n1"), "pass":
            self.take(step)
        violation = self.world.qualify(Violation("kept", Detail((), "lost"), 1))
        return self.files, violation.detail.condition


@pytest.fixture(scope="module")
def runtimes(tmp_path_factory):
    """Return a function that gives the world of a runtime. Only one of them may be open at a time."""
    opened = {}

    def find(name):
        if name not in opened:
            while opened:
                opened.popitem()[1].world.close()
            opened[name] = Runtime(name, tmp_path_factory.mktemp(name))
        return opened[name]

    yield find
    for runtime in opened.values():
        runtime.world.close()


def list_rows():
    for runtime in "asyncio", "threads":
        yield from (
            pytest.param(runtime, case, id=f"{runtime}-{name}") for name, case in CASES.items()
        )
    for name, case in (CASES | CASES_WITH_ERRORS).items():
        marks = [pytest.mark.slow] if len(case.states) > 1 else []
        yield pytest.param("processes", case, id=f"processes-{name}", marks=marks)


@pytest.mark.parametrize(("name", "case"), [*list_rows()])
def test_a_power_loss_leaves_the_states_of_the_table(runtimes, name, case):
    runtime = runtimes(name)
    unseen = [*case.states]
    for seed in range(MAX_SEEDS):
        files, condition = runtime.run(case.steps, seed)
        # Python's runtimes draw this loss themselves, whereas a search of processes asks for it.
        if not runtime.has_processes and case.steps[-1] is PLAIN and condition == UNDOES_RENAMES:
            assert files not in case.states
            continue
        assert files in case.states
        assert condition == case.condition
        unseen = [state for state in unseen if state != files]
        if not unseen:
            break
    assert not unseen


@pytest.mark.parametrize("name", ["asyncio", "threads"])
def test_pythons_runtimes_also_undo_a_committed_rename(runtimes, name):
    steps = CASES["a later sync saves a rename"].steps
    results = (runtimes(name).run(steps, seed) for seed in range(MAX_SEEDS))
    assert ({"a": "old", "b": "new", "log": "x"}, UNDOES_RENAMES) in results
