"""gdb in the middle of recorded runs of a small program in C: forwards, backwards, and who wrote to it."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from msgspec import structs
from needs import require
from starter import run_demi

import demi
from demi.core.errors import DivergenceError, UsageError
from demi.core.target import as_target
from demi.debugger import native, writes
from demi.debugger.breakpoints import Cause, TracedProgram
from demi.debugger.visits import Visit
from demi.interpose.processes.kernel.node import ProcessNode
from demi.interpose.processes.kernel.process import Process, Thread
from demi.linux.calls import IS_ARM64
from demi.scheduler.execute import Subject, record
from demi.scheduler.replay import Driver, replay
from demi.trace.model import Trace

HERE = Path(__file__).parent
LINES = ("g 1", "g 2", "f 7", "s", "g 3")  # each is a step


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The program, with debug symbols and without."""
    require("ptrace", "cc")
    compiler = shutil.which("cc") or shutil.which("gcc")
    made = tmp_path_factory.mktemp("accounts")
    # With columns, an old gdb steps back by a statement and a new one by a line.
    for name, option in (("accounts", "-g"), ("stripped", "-s")):
        words = [
            compiler,
            "-O0",
            "-w",
            option,
            "-gno-column-info",
            str(HERE / "accounts.c"),
            "-o",
            str(made / name),
        ]
        subprocess.run(words, check=True)
    return made


@pytest.fixture(scope="module")
def subject(folder: Path) -> Iterator[Subject]:
    with make(folder, "accounts") as made:
        yield made


def make(folder: Path, program: str) -> Subject:
    builder = demi.processes("accounts", {"n": str(folder / program), "m": str(folder / program)})

    @builder.input("n", "m", text=["g 1"])
    def say(text: str) -> str:
        return text

    target = as_target(builder)
    assert target is not None
    return Subject(target, dict(target.defaults))


def recorded(subject: Subject, lines: Sequence[str], node: str = "n") -> Trace:
    driver = Driver(subject)
    for nth, line in enumerate(lines, 1):
        driver.take(f"ext:say({node})#{nth}", {"text": line})
    return driver.trace()


def said(text: str) -> list[str]:
    """What gdb said, without paths, addresses, source lines and what other releases of it word otherwise."""
    text = re.sub("Reached end of recorded history.*", "No more reverse-execution history.", text)
    rows = re.sub(r"0x[0-9a-f]{16} in ", "", text).replace(f"{HERE}/", "").splitlines()
    told = (
        "Breakpoint 1,",
        "step ",
        "$",
        "the run",
        "the trace",
        "Old",
        "New",
        "No more",
        "#",
        "n ",
        "Program",
    )
    return [
        row.partition(" hit ")[2] or row for row in rows if row.startswith(told) or " hit " in row
    ]


@pytest.mark.slow
@pytest.mark.needs("gdb")
@pytest.mark.parametrize(
    ("lines", "at", "commands", "expected"),
    [
        (  # the function that gdb calls leaves no trace, and the child has the breakpoint, too
            LINES,
            2,
            "break give|continue|print amount|print twice(21)|finish|continue|print all[1].balance + gifts"
            "|continue|continue",
            [
                "step 2 of 5  ext:say(n)#2  {text: g 2}",
                "Breakpoint 1, give (who=0, amount=2) at accounts.c:13",
                "$1 = 2",
                "$2 = 42",
                "step 3 of 5  ext:say(n)#3  {text: f 7}",
                "Breakpoint 1, give (who=1, amount=7) at accounts.c:13",
                "$3 = 103",
                "step 5 of 5  ext:say(n)#5  {text: g 3}",
                "Breakpoint 1, give (who=0, amount=3) at accounts.c:13",
                "the run has ended",
                "No more reverse-execution history.",
            ],
        ),
        (  # from the end of the run back to its beginning, and to another step
            LINES,
            0,
            "break give|reverse-continue|print all[0].balance|reverse-continue|reverse-continue"
            "|print twice(2)|reverse-continue|reverse-continue|monitor at 5|continue|monitor at 9",
            [
                "the run has ended",
                "No more reverse-execution history.",
                "step 5 of 5  ext:say(n)#5  {text: g 3}",
                "Breakpoint 1, give (who=0, amount=3) at accounts.c:13",
                "$1 = 103",
                "step 3 of 5  ext:say(n)#3  {text: f 7}",
                "Breakpoint 1, give (who=1, amount=7) at accounts.c:13",
                "step 2 of 5  ext:say(n)#2  {text: g 2}",
                "Breakpoint 1, give (who=0, amount=2) at accounts.c:13",
                "$2 = 4",
                "step 1 of 5  ext:say(n)#1  {text: g 1}",
                "Breakpoint 1, give (who=0, amount=1) at accounts.c:13",
                "No more reverse-execution history.",
                "step 5 of 5  ext:say(n)#5  {text: g 3}",
                "the trace has steps from 1 to 5",
            ],
        ),
        (  # a write is seen before it, as the run goes backwards
            ("g 1", "g 2"),
            0,
            "watch -l given|reverse-continue|reverse-continue|continue",
            [
                "the run has ended",
                "No more reverse-execution history.",
                "step 2 of 2  ext:say(n)#2  {text: g 2}",
                "Old value = 4",
                "New value = 2",
                "step 1 of 2  ext:say(n)#1  {text: g 1}",
                "Old value = 2",
                "New value = 0",
                *(  # On arm64, gdb has stepped back over the first write, which thus comes again.
                    ["Old value = 0", "New value = 2"]
                    if IS_ARM64
                    else [
                        "step 2 of 2  ext:say(n)#2  {text: g 2}",
                        "Old value = 0",
                        "New value = 4",
                    ]
                ),
            ],
        ),
        (  # a crash stops at its line
            ("g 1", "c 7"),
            0,
            "backtrace|break give|reverse-continue|continue",
            [
                "step 2 of 2  ext:say(n)#2  {text: c 7}",
                "n gets SIGSEGV here",
                "#0  main () at accounts.c:39",
                "step 1 of 2  ext:say(n)#1  {text: g 1}",
                "Breakpoint 1, give (who=0, amount=1) at accounts.c:13",
                "step 2 of 2  ext:say(n)#2  {text: c 7}",
                "Program received signal SIGSEGV, Segmentation fault.",
            ],
        ),
        (  # lines back, over a function and out of one
            ("g 1",),
            0,
            "break accounts.c:15|reverse-continue|delete 1|print given|reverse-next"
            "|print given|reverse-next|print all[0].balance|reverse-finish|print amount",
            [
                "the run has ended",
                "No more reverse-execution history.",
                "step 1 of 1  ext:say(n)#1  {text: g 1}",
                "Breakpoint 1, give (who=0, amount=1) at accounts.c:15",
                "$1 = 2",
                "$2 = 0",
                "$3 = 100",
                "$4 = 1",
            ],
        ),
        (  # a signal that is passed on ends the program, which is then shown where it got it
            ("g 1", "a"),
            0,
            "break give|reverse-continue|continue|continue",
            [
                "step 2 of 2  ext:say(n)#2  {text: a}",
                "n gets SIGABRT here",
                "step 1 of 2  ext:say(n)#1  {text: g 1}",
                "Breakpoint 1, give (who=0, amount=1) at accounts.c:13",
                "step 2 of 2  ext:say(n)#2  {text: a}",
                "Program received signal SIGABRT, Aborted.",
                "Program received signal SIGABRT, Aborted.",
            ],
        ),
    ],
)
def test_gdb(
    subject: Subject, lines: Sequence[str], at: int, commands: str, expected: list[str]
) -> None:
    trace = recorded(subject, lines)
    text = native.run_gdb_commands(
        subject, trace, Visit(at or 1, "n"), commands.split("|"), end=not at
    )
    assert said(text) == expected, text


@pytest.mark.slow
@pytest.mark.needs("gdb")
def test_going_back_continues_from_checkpoints(folder: Path) -> None:
    with make(folder, "accounts") as subject:
        trace, world = recorded(subject, ["g 1", "g 2", *["s"] * 20, "g 3"]), subject.world
        back = ["reverse-continue", "print all[0].balance"]
        commands = ["break give", "monitor at 1", "continue", "at 23", "continue"]
        before = world.cold_starts
        text = native.run_gdb_commands(
            subject, trace, Visit(1, "n"), [*commands, *back, *back], end=False
        )
        assert [row for row in said(text) if row.startswith("$")] == ["$1 = 101", "$2 = 100"]
        # One start for the first stop, and one that leaves the checkpoint before step 1.
        assert world.cold_starts - before == 2


class Passing:
    """Looks at every breakpoint, and says nothing."""

    def __init__(self, node: ProcessNode, address: int) -> None:
        self.program, self.met = TracedProgram(node), 0
        self.program.points.add(address)

    def loaded(self, process: Process) -> None:
        self.program.choose()
        self.program.insert_breakpoints()

    def mapped_code(self, process: Process, addresses: range) -> None:
        pass

    def born(self, thread: Thread, lent: bool) -> None:
        parent = thread.process.parent
        if lent and parent is not None:
            self.program.lift_breakpoints(parent)
        else:
            self.program.on_thread_created(thread)

    def returned(self, process: Process) -> None:
        self.program.insert_breakpoints()

    def trapped(self, thread: Thread) -> int:
        self.met += self.program.cause(thread)[0] is Cause.BREAKPOINT
        return self.program.pass_over(thread)

    def signalled(self, thread: Thread, number: int) -> None:
        """Is for the program."""

    def ends(self, process: Process, status: int) -> None:
        self.program.on_process_exit(process)


@pytest.mark.slow
def test_a_run_with_breakpoints_is_the_recorded_one_byte_for_byte(
    subject: Subject, folder: Path
) -> None:
    trace = recorded(subject, LINES)
    symbols = subprocess.run(
        ["nm", folder / "accounts"], check=True, capture_output=True, text=True
    ).stdout
    give = int(next(row for row in symbols.splitlines() if row.endswith(" give")).split()[0], 16)
    choices = replay(subject, trace, exact=True).choices
    world: Any = subject.world
    node = world.kernel.hosts[0]
    start = 0xAAAAAAAA0000 if IS_ARM64 else 0x555555554000  # where programs are mapped
    node.debugger = passing = Passing(node, start + give)
    try:
        again = record(subject, choices, 0, strategy=trace.header.strategy)
    finally:
        node.debugger = None
    assert passing.met == 4
    assert again.entries == trace.entries and again.header == trace.header


@pytest.mark.slow
def test_a_program_that_ends_itself_stops_there(subject: Subject) -> None:
    trace = recorded(subject, ("g 1", "e 3"))
    world: Any = subject.world
    starts = world.cold_starts
    stack = native.last_stack(subject, trace, "n")
    assert world.cold_starts == starts + 1
    assert stack[-1] == "main (accounts.c:42)" if native.has_gdb() else "main (accounts)" in stack
    assert any("exit" in frame for frame in stack)


GIVE = ("give (accounts.c:14)", "main (accounts.c:24)")


@pytest.mark.slow_after(1)
@pytest.mark.needs("gdb")
@pytest.mark.parametrize(
    ("variable", "expected"),
    [
        ("given", [(0, "0", ()), (1, "2", GIVE), (2, "4", GIVE)]),
        (  # the last thing that its line does
            "all[0].balance",
            [
                (0, "100", ()),
                (1, "101", ("give (accounts.c:13)", "main (accounts.c:24)")),
                (2, "103", ("give (accounts.c:13)", "main (accounts.c:24)")),
            ],
        ),
        ("all[1].name", [(0, '"bob"', ())]),
        ("gvien", 'No symbol "gvien" in current context'),
        pytest.param("all[0].balanc", "There is no member named balanc", marks=pytest.mark.slow),
        pytest.param("all[0].name[5000000]", "Cannot access memory", marks=pytest.mark.slow),
        ("*all@9", "It is larger than 32 bytes"),
        ("given\nshell echo no", "not the name of a variable"),
    ],
)
def test_who_wrote_to_a_variable(subject: Subject, variable: str, expected: object) -> None:
    trace = recorded(subject, ("g 1", "g 2"))
    try:
        found: object = [tuple(one) for one in writes.list_writes(subject, trace, "n", variable)]
    except UsageError as error:
        assert isinstance(expected, str) and expected in error.what and error.remedy
    else:
        assert found == expected


@pytest.mark.slow
@pytest.mark.needs("gdb")
def test_writes_of_another_run_than_the_recorded_one_are_refused(subject: Subject) -> None:
    trace = recorded(subject, ("g 1", "e 3"))
    first, last = trace.entries
    other = replace(trace, entries=(first, structs.replace(last, msg={"text": "g 2"})))
    with pytest.raises(DivergenceError, match=r"step 2.*cause: unknown"):
        writes.list_writes(subject, other, "n", "given")


@pytest.mark.needs("gdb")
@pytest.mark.slow
def test_a_program_without_symbols_is_watched_by_address(subject: Subject, folder: Path) -> None:
    text = native.run_gdb_commands(
        subject, recorded(subject, ("g 1",)), Visit(1, "n"), ["print &given"]
    )
    _, _, rest = text.partition("(int *) ")
    place = rest.split()[0]  # the code is the same, and addresses are the same in all runs
    with make(folder, "stripped") as other:
        trace = recorded(other, ("g 1",))
        with pytest.raises(UsageError, match=r"no debug symbols.*build it with -g"):
            writes.list_writes(other, trace, "n", "given")
        found = writes.list_writes(other, trace, "n", f"{place}:4")
        assert [(one.step, one.value) for one in found] == [(0, "0"), (1, "2")]


def test_gdb_is_missing(subject: Subject, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", "/nowhere")
    with pytest.raises(UsageError, match=r"gdb, which is not installed.*apt-get install gdb"):
        native.debug(subject, recorded(subject, ("g 1",)), Visit(1, "n"))


@pytest.mark.slow
@pytest.mark.needs("gdb")
def test_the_commands(folder: Path, tmp_path: Path) -> None:
    """A hunt names the line of a crash, and the command that stops there."""
    (tmp_path / "target.py").write_text(
        f"""import demi
target = demi.processes("accounts", dict.fromkeys("nm", "{folder}/accounts"))


@target.input("n", "m", text=["g 1", "c 7"])
def say(text):
    return text
"""
    )

    def told(kind: str, *words: str) -> dict[str, Any]:
        done = run_demi(["--json", *words], tmp_path, dict(os.environ), 60)
        lines = [json.loads(line) for line in done.stdout.splitlines()]
        return next(line for line in lines if line["type"] == kind)

    found = told("violation", "fuzz", "target.py", "--seed", "1", "-j", "1", "--no-minimize")
    assert found["stack"] == ["main (accounts.c:39)"]
    demi_debug, trace, *target = found["next"][-1].split()[1:]
    text = told("debug", demi_debug, trace, *target, "--do", "print amount")["text"]
    assert said(text)[1:] == [f"{found['nodes'][0]} gets SIGSEGV here", "$1 = 7"]
    who = next(iter(found["nodes"]))
    written = told("watch", "watch", trace, *target, "--node", who, "given")
    assert (written["value"], written["step"], written["stack"]) == ("0", 0, [])
    words = ["debug", trace, *target, "--break", "accounts.c:999"]
    done = run_demi(words, tmp_path, dict(os.environ), 60)
    assert (done.returncode, done.stdout) == (2, "")
    assert 'No line 999 in file "accounts.c"' in done.stderr


@pytest.mark.slow
@pytest.mark.needs("gdb")
def test_gdb_shows_floating_point_and_vector_registers(subject: Subject) -> None:
    values = {"p/x $ftag": "0xffff", "p sizeof($xmm0.v2_double)": 16, "p sizeof($ymm0)": 32}
    if IS_ARM64:
        values = {"p/x $fpcr": "0x0", "p sizeof($d0.f)": 8, "p sizeof($v31)": 16}
    commands = [*values]
    text = native.run_gdb_commands(
        subject, recorded(subject, ("g 1",)), Visit(1, "n"), commands, end=False
    )
    assert all(f"= {value}\n" in text + "\n" for value in values.values()), text
