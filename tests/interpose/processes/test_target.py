"""`demi.processes`: commands as nodes, clients that answer by JSON or run commands, pauses."""

from __future__ import annotations

import itertools
import json
import os
import re
import sys
from pathlib import Path
from typing import Any

import pytest

import demi
from demi.core.errors import TargetError
from demi.core.events import External, Kind
from demi.core.target import configure
from demi.interpose.processes.programs.program import split_command
from demi.interpose.processes.supervisor import first_difference
from demi.interpose.processes.world import ProcessWorld

ECHO = """
import json, sys
for line in sys.stdin:
    asked = json.loads(line)
    print(json.dumps({"fail": "no"} if asked.get("bad") else {"ok": asked["say"]}), flush=True)
"""


@pytest.fixture
def world(programs: Path) -> Any:
    client = demi.Server([sys.executable, "-S", "echo.py"], files={"echo.py": ECHO})
    builder = demi.processes("talk", {"json": client, "shell": None}, timers="ordered")

    @builder.input("json", say=[5])
    def say(say: int) -> dict[str, int]:
        return {"say": say}

    @builder.input("json")
    def decline() -> dict[str, bool]:
        return {"bad": True}

    @builder.input("shell", word=["x"])
    def run(word: str) -> list[str]:
        return ["sh", "-c", f"sleep 1; echo $(echo {word}; hostname) | grep {word}"]

    made = builder.target.make(configure(builder.target))
    assert isinstance(made, ProcessWorld)
    made.reset(0)
    yield made
    made.close()


def give(world: ProcessWorld, external: External) -> None:
    world.take(world.offer([external])[0])


def test_files_have_text_with_addresses_or_any_bytes() -> None:
    files = {"host": "{n1} {x} ", "data": b"\xff\0{n1}"}
    show = demi.Server("sh -c 'cat host; od -A n -t x1 data; sleep 9'", files=files)
    target = demi.processes("files", {"n1": show}).target
    world = target.make(configure(target))
    try:
        world.reset(0)
        assert world.observe()["n1"].says == "10.0.0.1 {x}  ff 00 7b 6e 31 7d"
    finally:
        world.close()


@pytest.mark.parametrize(
    ("script", "said", "remedy"),
    [
        pytest.param(
            *("echo 'do not start this as root'; exit 1", "it refuses root", 'user="NAME"'),
            marks=pytest.mark.skipif(os.getuid() != 0, reason="only root gets this advice"),
        ),
        ("echo 'no data/root.db'; exit 1", "while starting: exit 1", "by hand"),
        (
            f"exec {sys.executable} -Sc 'import socket; socket.socket(40)'",
            "family VSOCK",
            "switch off",
        ),
        (
            "echo 'x: error while loading shared libraries: libx.so.1: cannot open it'; exit 127",
            "does not find libx.so.1",
            "LD_LIBRARY_PATH",
        ),
        ("exec mongod --dbpath .", "mongod is not installed", "conda-forge mongodb"),
    ],
)
def test_a_server_that_does_not_start_says_why(script: str, said: str, remedy: str) -> None:
    world = ProcessWorld({"n1": demi.Server(["sh", "-c", script], {}, {"PATH": "/none"})})
    try:
        with pytest.raises(TargetError, match=said) as raised:
            world.reset(0)
        assert remedy in raised.value.remedy
    finally:
        world.close()


@pytest.mark.parametrize(
    ("prefix", "remedy"),
    [
        ([], "prefix=[demi.Wait(seconds=30)] to the target"),
        ([demi.Wait(seconds=30)], "by hand; a wait of 30 s at the beginning did not help"),
    ],
)
def test_one_run_in_which_nothing_was_answered_says_so_with_the_servers_last_words(
    prefix: list[demi.Wait], remedy: str
) -> None:
    mute = "sh -c 'echo no licence; sleep infinity'"
    target = demi.processes("deaf", {"n1": mute, "c1": None}, items=(1, 2), steps=9, prefix=prefix)

    @target.input("c1")
    def ask() -> list[str]:
        return ["bash", "-c", "exec 3<>/dev/tcp/{n1}/700"]

    @target.history
    def fine(operations: object) -> None:
        """Nothing is wrong."""

    hunt = demi.fuzz(target, runs=1, workers=1)
    assert hunt.blind.startswith("no request was answered well")
    assert hunt.blind.endswith("n1 said last: no licence")
    assert hunt.activity.inconclusive is not None and hunt.activity.inconclusive.remedy.endswith(
        remedy
    )


def test_an_operation_that_is_meant_to_succeed_and_never_does_was_not_tested() -> None:
    client = ["sh", "-c", 'while read -r line; do echo "$line"; done']
    target = demi.processes(
        "typo", {"c1": client}, prefix=[demi.input("c1", "close")], items=(1, 1)
    )

    @target.input("c1")
    def book() -> dict[str, int]:
        return {"ok": 1}

    @target.input("c1", weight=1e-9)
    def close() -> dict[str, str]:
        return {"fail": "no such column", "cause": "input"}

    hunt = demi.fuzz(target, runs=1, workers=1)
    assert hunt.blind == "close never succeeded, so it was not tested: no such column"


def test_a_server_at_127_0_0_1_is_the_first_thing_that_is_said() -> None:
    serve = "import socket; socket.create_server(('127.0.0.1', 700)).accept()"
    nodes = {"n1": [sys.executable, "-S", "-c", serve], "c1": None}
    target = demi.processes("local", nodes, items=(1, 1), steps=9)

    @target.input("c1")
    def ask() -> list[str]:
        return ["bash", "-c", "exec 3<>/dev/tcp/{n1}/700"]

    blind = demi.fuzz(target, runs=1, workers=1).activity.inconclusive
    assert blind is not None and blind.remedy == "let it listen at 0.0.0.0"
    assert blind.why.startswith("n1 listens on 127.0.0.1:700, which other nodes cannot reach, and")


def test_a_client_reads_and_answers_lines_of_json(world: ProcessWorld) -> None:
    give(world, demi.input("json", "say", {"say": 5}))
    give(world, demi.input("json", "decline"))
    history = world.observe()["json"].history
    assert [(e.type, e.f, e.value) for e in history] == [
        ("invoke", "say", 5),
        ("ok", "say", 5),
        ("invoke", "decline", None),
        ("fail", "decline", None),
    ]
    json.dumps([event.value for event in history])


def test_a_command_forks_sleeps_and_its_output_is_the_answer(world: ProcessWorld) -> None:
    give(world, demi.input("shell", "run", {"word": "x"}))
    assert [e.type for e in world.observe()["shell"].history] == ["invoke"]
    (clock,) = world.enabled()
    assert world.label(clock) == "clock"
    world.take(clock)
    assert world.observe()["shell"].history[-1].value == "x shell"


def test_a_paused_node_takes_no_step_and_its_time_has_passed_when_it_goes_on(
    world: ProcessWorld,
) -> None:
    give(world, demi.input("shell", "run", {"word": "x"}))
    give(world, demi.pause("shell"))
    assert world.enabled() == []
    give(world, demi.resume("shell"))
    assert [world.label(event) for event in world.enabled()] == ["clock"]


def test_a_command_is_split_as_a_shell_does() -> None:
    assert split_command("sh -c 'echo a; exit 3' {n1}") == ["sh", "-c", "echo a; exit 3", "{n1}"]
    assert split_command(["a b", 1]) == ["a b", "1"]
    with pytest.raises(TargetError, match="No closing quotation"):
        split_command("sh -c 'echo")


def test_a_mistyped_name_in_a_command_is_named() -> None:
    with pytest.raises(
        TargetError, match=r"\{n12\} in the command of n2 is not the name of a node"
    ) as raised:
        demi.processes("typo", {"n1": "./server", "n2": "./server --peer {n12}"})
    assert "did you mean 'n2'" in raised.value.remedy and "test_target.py" in raised.value.where
    builder = demi.processes("typo", {"n1": "sh -c 'echo {{n}} ${x}; sleep 9'", "c1": None})

    @builder.input("c1", value=["{b}"])
    def put(value: str) -> list[str]:
        return ["echo", "{value}", value]

    world = builder.target.make(configure(builder.target))
    world.reset(0)
    try:
        assert world.observe()["n1"].says == "{n}"
        with pytest.raises(TargetError, match=r"\{value\} in the command of put") as raised:
            world.take(world.offer([demi.input("c1", "put", {"value": "{b}"})])[0])
        assert "use an f-string" in raised.value.remedy
    finally:
        world.close()


def test_errors_and_files_are_no_part_of_an_answer(world: ProcessWorld) -> None:
    script = (
        "echo wrong >&2; { echo lost; } >file; echo right;"
        " exec 3>&1 >/dev/null; echo x; exec >&3; cat file"
    )
    world._inputs["run"] = lambda args: ["sh", "-c", script]
    give(world, demi.input("shell", "run", {"word": "x"}))
    assert world.observe()["shell"].history[-1].value == "right\nlost"
    assert world.outputs[world.index["shell"]].lines == ["wrong", "right", "lost"]


@pytest.mark.slow
def test_the_system_call_where_two_runs_part_is_named_with_its_stack(world: ProcessWorld) -> None:
    count = itertools.count()

    def run() -> None:
        world.reset(0)
        world._inputs["run"] = lambda args: ["sh", "-c", f"echo same; echo {next(count)}"]
        give(world, demi.input("shell", "run", {"word": "x"}))

    found = first_difference(world.kernel, run)
    assert re.match(r"system call \d+ of the run, write '1\\n' of shell: .*write.* <", found), found
    assert first_difference(world.kernel, lambda: world.reset(0)) == ""


NUMBERS = """
import os
reader, writer = os.pipe()
os.dup2(reader, 5)
os.dup2(writer, 6)
os.write(6, b"one\\ntwo\\n")
files = [os.open("/dev/null", os.O_RDONLY) for _ in range(6)]
if not os.fork():
    os.close(6)
    print(os.read(5, 4).decode().strip(), not {5, 6} & {*files}, flush=True)
    os._exit(0)
os.wait()
print(os.read(5, 9).decode().strip(), flush=True)
os.close(5)
print(os.open("/dev/null", os.O_RDONLY))
"""


def test_a_pipe_can_have_the_number_of_a_file(world: ProcessWorld) -> None:
    world._inputs["run"] = lambda args: [sys.executable, "-S", "-c", NUMBERS]
    give(world, demi.input("shell", "run", {"word": "x"}))
    assert world.observe()["shell"].history[-1].value == "one True\ntwo\n5"


def test_a_shell_reads_its_input_line_by_line(world: ProcessWorld) -> None:
    script = "printf 'a\\nb\\n' | { read -r first; read -r second; echo $second; }"
    world._inputs["run"] = lambda args: ["bash", "-c", script]
    give(world, demi.input("shell", "run", {"word": "x"}))
    assert world.observe()["shell"].history[-1].value == "b"


IDLE = """
import ctypes
word, minute = ctypes.c_int(), (ctypes.c_long * 2)(60, 0)
ctypes.CDLL(None).syscall(202, ctypes.byref(word), 128, 0, minute)
"""


JAVA = """
import _thread, ctypes
ctypes.CDLL(None).prctl(15, b"VM Thread")
lock = _thread.allocate_lock()
lock.acquire()
lock.acquire(timeout=1)
"""


@pytest.mark.parametrize(("idle", "works"), [(IDLE, ("60", "59")), (JAVA, ("VM", "My"))])
def test_a_runtime_that_looks_for_work_is_no_event(
    world: ProcessWorld, idle: str, works: tuple[str, str]
) -> None:
    world._inputs["run"] = lambda args: [sys.executable, "-S", "-c", idle]
    give(world, demi.input("shell", "run", {"word": "x"}))
    assert world.enabled() == []
    world._inputs["run"] = lambda args: [sys.executable, "-S", "-c", idle.replace(*works)]
    give(world, demi.input("shell", "run", {"word": "x"}))
    assert [world.label(event) for event in world.enabled()] == ["clock"]


def test_nodes_that_only_look_at_their_clocks_are_at_rest(world: ProcessWorld) -> None:
    world._inputs["run"] = lambda args: ["sh", "-c", "while :; do sleep 61; done"]
    give(world, demi.input("shell", "run", {"word": "x"}))
    ticks = 0
    while world.enabled():
        world.take(world.enabled()[0])
        ticks += 1
    assert ticks == 5 and world.observe().quiescent()
    give(world, demi.input("json", "decline"))
    assert [world.label(event) for event in world.enabled()] == ["clock"]


def test_a_pid_file_is_stale_after_a_crash() -> None:
    script = "read old < pid; kill -0 $old && echo running || echo stale; echo $$ > pid; sleep 99"
    server = demi.Server(["sh", "-c", script], {"pid": "9999\n"}, shows={"old": "(running|stale)"})
    world = ProcessWorld({"n1": server})
    try:
        world.reset(0)
        for kind in (Kind.CRASH, Kind.RESTART):
            world.take(world.offer([External(kind, ("n1",))])[0])
        assert world.observe()["n1"].old == "stale"
    finally:
        world.close()


def test_a_node_may_follow_an_at_sign() -> None:
    world = ProcessWorld({"n1": demi.Server("echo ann@{n1} HEAD@{upstream}", ends=True)})
    try:
        assert world.reset(0).log[0] == "ann@10.0.0.1 HEAD@{upstream}"
    finally:
        world.close()
