"""Threaded programs as a world: what is an event, what faults do, that runs repeat, that engines work."""

from __future__ import annotations

import gc
import os
import random
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

import pytest

from demi.core.errors import TargetError
from demi.core.events import Event, External, Kind, number
from demi.core.invariant import Detail, View, check_all, initial_memories
from demi.interpose.framing.base import Lines
from demi.interpose.python import process_setup
from demi.interpose.python.sandbox import unguarded
from demi.interpose.threads.module_switch import ModuleSwitch
from demi.interpose.threads.program import Program
from demi.interpose.threads.world import ThreadsWorld

ROOT = Path(__file__).parents[3]
ECHO = """
import socket, threading, time
GOT = []
FAILED = []
def serve(name):
    server = socket.create_server(("", 7))
    while True:
        connection, _ = server.accept()
        threading.Thread(target=answer, args=(connection,)).start()
def answer(connection):
    for line in connection.makefile("rb"):
        GOT.append(line.decode().strip())
        connection.sendall(b"ok " + line)
def ask(peer, word):
    try:
        with socket.create_connection((peer, 7), timeout=5) as connection:
            for part in word.split():
                connection.sendall(part.encode() + b"\\n")
                GOT.append(connection.makefile("rb").readline().decode().strip())
    except OSError as error:
        FAILED.append(type(error).__name__)
def boom():
    raise RuntimeError("boom")
"""


MADE: list[ThreadsWorld] = []


@pytest.fixture(autouse=True)
def _closed() -> Iterator[None]:
    yield
    while MADE:
        MADE.pop().close()


@pytest.fixture
def world(tmp_path: Path) -> ThreadsWorld:
    return make(tmp_path)


def make(directory: Path, **options: Any) -> ThreadsWorld:
    path = directory / "echo_node.py"
    path.write_text(ECHO)
    program = Program(f"{path}:serve")
    kept: dict[str, Any] = {
        "observe": lambda threads, modules: (
            tuple(modules["echo_node"].GOT),
            tuple(modules["echo_node"].FAILED),
        )
    }
    world = ThreadsWorld(
        {"n1": program, "n2": program},
        inputs={
            "ask": lambda modules, args: modules["echo_node"].ask(args["peer"], args["word"]),
            "boom": lambda modules, args: modules["echo_node"].boom(),
        },
        decoder=lambda port: Lines(),
        **kept | options,
    )
    MADE.append(world)
    return world


def ask(node: str, peer: str, word: str) -> External:
    return External(Kind.INJECT, (node,), "ask", {"peer": peer, "word": word})


def play(world: ThreadsWorld, limit: int = 100) -> list[str]:
    """Take the first enabled event until there is none; their names."""
    names = []
    while (enabled := world.enabled()) and len(names) < limit:
        event = enabled[0]
        names.append(name_of(world, event))
        world.take(event)
    return names


def name_of(world: ThreadsWorld, event: Event) -> str:
    label = world.label(event)
    if event[0] == Kind.DELIVER:
        return f"{world.names[event[2]]}>{world.names[event[1]]}:{label}"
    return f"{world.names[event[1]]}!{label}"


PROMPT = """
import socket
GOT, FAILED = [], []
def serve():
    with socket.create_server(("", 700)) as server:
        while True:
            connection, _ = server.accept()
            connection.sendall(b"login: ")
            GOT.append(connection.recv(9).decode())
            connection.sendall(b"hello\\n")
            connection.close()
def ask(peer, word):
    with socket.create_connection((peer, 700)) as connection:
        GOT.append(connection.recv(9).decode())
        connection.sendall(word.encode() + b"\\n")
        GOT.append(connection.recv(9).decode())
"""


def test_a_message_that_its_sender_does_not_finish_arrives_in_parts(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sys.modules[__name__], "ECHO", PROMPT)
    world = make(tmp_path)
    world.reset(1)
    world.offer([ask("n1", "n2", "me")])
    played = play(world)
    assert [name for name in played if name.startswith(("n1>n2:me", "n2>n1:"))] == [
        "n2>n1:accepted",
        "n2>n1:part",
        "n1>n2:me",
        "n2>n1:login:",
    ]
    assert world.observe().state(0) == (("login: ", "hello\n"), ())


@pytest.mark.slow
def test_events_are_messages_by_the_decoder_and_threads_that_others_woke(
    world: ThreadsWorld,
) -> None:
    world.reset(1)
    assert list(world.enabled()) == []
    world.offer([ask("n1", "n2", "a b")])
    assert play(world) == [
        "n1!ask",
        "n1>n2:connect",
        "n2>n1:accepted",
        "n1>n2:a",
        "n2!answer:resume",
        "n2>n1:ok",
        "n1>n2:b",
        "n2>n1:ok",
        "n1>n2:fin",
        "n2!main:resume",
    ]
    assert world.observe().state(0) == (("ok a", "ok b"), ())
    assert world.observe().state(1) == (("a", "b"), ())


class Asked:
    """An invariant that counts, and breaks when it is asked about nobody."""

    name, doc = "Asked", "somebody was touched"

    def start(self) -> int:
        return 0

    def check(self, view: View, memory: int) -> tuple[int, Detail | None]:
        return memory + 1, None if view.touched else Detail((), "nobody")


@pytest.mark.slow
def test_nodes_are_read_when_somebody_looks_and_invariants_asked_of_what_a_step_touched(
    tmp_path: Path,
) -> None:
    looks: list[int] = []

    def observe(threads: Mapping[str, str], modules: Mapping[str, Any]) -> Any:
        looks.append(len(looks))
        return tuple(modules["echo_node"].GOT)

    world = make(tmp_path, observe=observe)
    world.offer(number((ask("n1", "n2", "a"),)))
    world.take(world.enabled()[-1])
    assert not looks
    view = world.observe()
    assert list(view.touched) == [0, 1]  # whoever looks for the first time has missed something
    seen = [view.state(0), view.state(1)]
    memory, changed, steps = initial_memories((Asked(),)), 0, 0
    while enabled := world.enabled():
        event = enabled[0]
        world.take(event)
        steps += 1
        assert check_all((Asked(),), view, memory, steps) is None
        now = [view.state(0), view.state(1)]
        assert [i for i in (0, 1) if now[i] != seen[i]] == list(view.touched)
        changed += now != seen
        seen = now
    assert seen == [("ok a",), ("a",)]
    assert memory == [changed]
    assert 0 < changed < steps < len(looks)
    world.close()


def test_a_step_that_is_not_enabled_changes_nothing(world: ThreadsWorld) -> None:
    world.reset(1)
    before = world.digest()
    step = world.step((int(Kind.DELIVER), 0, 1, 0))
    assert not step.enabled
    assert world.digest() == before


def test_connections_of_the_same_two_nodes_are_independent(world: ThreadsWorld) -> None:
    world.reset(1)
    world.offer([ask("n1", "n2", "a b"), ask("n1", "n2", "c d")])
    for _ in range(2):
        world.take(next(event for event in world.enabled() if event[0] == Kind.INJECT))
    waiting = world.enabled()
    assert [name_of(world, event) for event in waiting] == ["n1>n2:connect"] * 2
    assert len(world.in_flight(1, 0)) == 2
    overtaken = waiting[0]
    while others := [event for event in world.enabled() if event != overtaken]:
        world.take(others[0])
    assert world.observe().state(0) == (("ok c", "ok d"), ())
    assert world.allowed(overtaken)


def walk(world: ThreadsWorld, seed: int, faults: bool = True) -> list[tuple[str, str, str]]:
    """A random run with inputs and faults: per step its name, and both digests."""
    draw = random.Random(seed)
    world.reset(seed)
    externals = [ask(f"n{1 + i % 2}", f"n{2 - i % 2}", f"w{i} v{i}") for i in range(4)]
    if faults:
        pair = ("n1", "n2")
        externals += [External(kind, ("n2",)) for kind in (Kind.CRASH, Kind.RESTART)]
        links = (Kind.CUT, Kind.HEAL)
        externals += [External(kind, pair, one_way=way) for way in (False, True) for kind in links]
    world.offer(number(externals))
    record = []
    for _ in range(200):
        enabled = world.enabled()
        if not enabled:
            break
        assert list(enabled) == sorted(set(enabled))
        event = enabled[draw.randrange(len(enabled))]
        assert world.allowed(event)
        name = name_of(world, event)
        world.take(event)
        record.append((name, world.node_digest(event[1]), world.digest().hex()))
    return record


@pytest.mark.slow
@pytest.mark.parametrize("timers", ["ordered", "free", "bounded(0.25)"])
def test_the_same_seed_gives_the_same_run(timers: str, tmp_path: Path) -> None:
    world = make(tmp_path, timers=timers)
    runs = [walk(world, seed) for seed in (*range(6), *range(6))]
    assert runs[:6] == runs[6:]
    assert runs[0] != runs[1]
    other = make(tmp_path, timers=timers)
    assert walk(other, 3) == runs[3]
    assert len({name for run in runs for name, _, _ in run}) >= 15


@pytest.mark.slow
def test_the_hash_seed_does_not_matter(tmp_path: Path) -> None:
    code = (
        "import sys; from pathlib import Path; from tests.interpose.threads.test_world import make, walk;"
        f"print([walk(make(Path({str(tmp_path)!r})), s) for s in range(3)])"
    )
    said = {
        subprocess.run(
            [sys.executable, "-c", code],
            env={**os.environ, "PYTHONHASHSEED": seed},
            cwd=ROOT,
            check=True,
            capture_output=True,
            text=True,
        ).stdout
        for seed in ("0", "77")
    }
    assert len(said) == 1


@pytest.mark.slow
def test_a_crash_ends_connections_and_a_restart_begins_anew(world: ThreadsWorld) -> None:
    world.reset(1)
    world.offer(
        [ask("n1", "n2", "a"), External(Kind.CRASH, ("n2",)), External(Kind.RESTART, ("n2",))]
    )
    names = []
    while "n2>n1:accepted" not in names:
        event = world.enabled()[0]
        names.append(name_of(world, event))
        world.take(event)
    (crash,) = [event for event in world.enabled() if event[0] == Kind.CRASH]
    step = world.take(crash)
    assert [name_of(world, event) for event in step.sent] == ["n2>n1:fin", "n2>n1:reset"]
    assert len(step.lost) == 1  # which the reset answers
    assert world.observe().state(1) is None
    assert play(world)[0] == "n2>n1:fin"
    assert world.observe().state(0) == (("",), ())
    assert world.observe().state(1) == ((), ())


SLOW = """
import socket, time
GOT, FAILED = [], []
def serve():
    with socket.create_server(("", 7)) as server:
        connection, _ = server.accept()
        time.sleep(1)
        try:
            GOT.append(connection.recv(9).decode())
            connection.recv(9)
        except OSError as error:
            FAILED.append(type(error).__name__)
def ask(peer, word):
    with socket.create_connection((peer, 7)) as connection:
        connection.sendall(word.encode())
        connection.recv(9)
"""


def slow(tmp_path: Path, code: str = SLOW) -> ThreadsWorld:
    """n1 asks, and n2 hears of it after a second."""
    (tmp_path / "slow_node.py").write_text(code)
    program = Program(f"{tmp_path / 'slow_node.py'}:serve")
    world = ThreadsWorld(
        {"n1": program, "n2": program},
        inputs={"ask": lambda modules, args: modules["slow_node"].ask(**args)},
        observe=lambda threads, modules: (modules["slow_node"].GOT, modules["slow_node"].FAILED),
    )
    MADE.append(world)
    world.reset(1)
    return world


@pytest.mark.slow
def test_what_has_arrived_is_read_before_the_end_of_its_connection(tmp_path: Path) -> None:
    world = slow(tmp_path)
    world.offer([ask("n1", "n2", "pay"), External(Kind.CRASH, ("n1",))])
    names = [name_of(world, event) for event in world.enabled()]
    while "n1>n2:chunk" not in names:
        event = world.enabled()[0]
        names.append(name_of(world, event))
        world.take(event)
    (crash,) = [event for event in world.enabled() if event[0] == Kind.CRASH]
    world.take(crash)
    assert play(world) == ["n1>n2:fin", "n2!main"]
    assert world.observe().state(1) == (["pay"], [])


def test_a_socket_that_does_not_linger_resets_its_connection_when_closed(tmp_path: Path) -> None:
    option = 'setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, b"\\1\\0\\0\\0\\0\\0\\0\\0")'
    world = slow(tmp_path, SLOW.removesuffix("recv(9)\n") + option)
    world.offer([ask("n1", "n2", "pay")])
    assert play(world)[-3:] == ["n1>n2:chunk", "n1>n2:reset", "n2!main"]
    assert world.observe().state(1) == (["pay"], ["ConnectionResetError"])


def until(world: ThreadsWorld, name: str) -> None:
    """Take the first enabled event until one of that name is sent."""
    for _ in range(20):
        step = world.take(world.enabled()[0])
        if name in [name_of(world, event) for event in step.sent]:
            return
    raise AssertionError(f"{name} was not sent")


def fault(world: ThreadsWorld, kind: Kind) -> None:
    """Take the fault of that kind that is offered."""
    (event,) = [event for event in world.enabled() if event[0] == kind]
    world.take(event)


def test_what_a_node_sent_before_its_crash_arrives(world: ThreadsWorld) -> None:
    world.reset(1)
    world.offer([ask("n1", "n2", "a b"), External(Kind.CRASH, ("n2",))])
    until(world, "n2>n1:ok")
    fault(world, Kind.CRASH)
    # its next line is written, and as it then closes, nobody is left to be told
    assert play(world) == ["n2>n1:ok", "n2>n1:fin"]
    assert world.observe().state(0) == (("ok a", ""), ())


@pytest.mark.slow
def test_what_arrived_too_late_for_a_crashed_node_is_lost(world: ThreadsWorld) -> None:
    world.reset(1)
    faults = [External(kind, ("n2",)) for kind in (Kind.CRASH, Kind.RESTART)]
    world.offer([ask("n1", "n2", "a"), *faults])
    until(world, "n1>n2:a")
    fault(world, Kind.CRASH)
    fault(world, Kind.RESTART)
    assert play(world) == ["n2>n1:fin"]
    assert world.observe().state(1) == ((), ())


def test_a_connection_that_was_asked_for_before_a_crash_is_reset(
    world: ThreadsWorld,
) -> None:
    world.reset(1)
    world.offer([ask("n1", "n2", "a"), External(Kind.CRASH, ("n1",))])
    until(world, "n1>n2:connect")
    fault(world, Kind.CRASH)
    resumes = ["n2!answer:resume", "n2!main:resume"]
    assert play(world) == ["n1>n2:connect", "n1>n2:reset", *resumes]


def test_a_cut_loses_the_answer_of_a_crashed_node_but_not_the_reset(world: ThreadsWorld) -> None:
    world.reset(1)
    world.offer(
        [ask("n1", "n2", "a"), External(Kind.CRASH, ("n2",)), External(Kind.CUT, ("n1", "n2"))]
    )
    until(world, "n2>n1:ok")
    fault(world, Kind.CRASH)
    fault(world, Kind.CUT)
    assert play(world) == ["n2>n1:reset"]
    assert world.observe().state(0) == ((), ("ConnectionResetError",))


def test_a_cut_ends_a_connection_whose_last_message_it_loses(world: ThreadsWorld) -> None:
    world.reset(1)
    world.offer([ask("n1", "n2", "a"), External(Kind.CUT, ("n1", "n2"))])
    until(world, "n1>n2:fin")
    fault(world, Kind.CUT)
    assert play(world) == ["n1>n2:reset", "n2!main:resume"]


def test_a_crash_ends_the_waits_of_its_node(world: ThreadsWorld) -> None:
    world.reset(1)
    world.offer([ask("n2", "n1", "a"), ask("n1", "n2", "a"), External(Kind.CRASH, ("n2",))])
    for event in [event for event in world.enabled() if event[0] == Kind.INJECT]:
        world.take(event)  # each connects, and waits for at most 5 s
    assert sorted(name for _, name, _ in world.kernel.armed().values()) == ["ask", "ask"]
    (crash,) = [event for event in world.enabled() if event[0] == Kind.CRASH]
    (timer,) = world.take(crash).cancelled
    assert (world.names[timer[1]], world.label(timer)) == ("n2", "ask")
    assert {node for node, _ in world.kernel.armed()} == {0}
    assert not any(name.startswith("n2!") for name in play(world))


def test_a_cut_refuses_and_a_hold_waits(world: ThreadsWorld) -> None:
    pair = ("n1", "n2")
    world.reset(1)
    (cut,) = world.offer([External(Kind.CUT, pair)])
    world.take(cut)
    world.offer([ask("n1", "n2", "a")])
    play(world)
    assert world.observe().state(0)[1] == ("ConnectionRefusedError",)
    world.reset(1)
    (cut,) = world.offer([External(Kind.CUT, pair, one_way=True)])
    world.take(cut)
    world.offer([ask("n1", "n2", "a")])
    assert play(world) == ["n1!ask", "n1!ask"]  # the input, then its timeout: the request is held
    assert world.observe().state(0)[1] == ("TimeoutError",)
    world.offer([External(Kind.HEAL, pair, one_way=True)])
    assert "n1>n2:connect" in play(world)


def test_an_exception_in_a_thread_is_a_crash_of_its_node(world: ThreadsWorld) -> None:
    world.reset(1)
    world.offer([External(Kind.INJECT, ("n1",), "boom", {})])
    failure = world.take(world.enabled()[0]).failure
    assert failure is not None
    assert (failure.node, failure.error, failure.message) == ("n1", "RuntimeError", "boom")
    assert failure.where.startswith("boom:")
    assert not world.alive(0)


ENDS = """
import socket, threading
def serve():
    with socket.create_server(("", 7)) as server:
        while True:
            threading.Thread(target=answer, args=(server.accept()[0],)).start()
def answer(connection):
    with connection:
        while connection.recv(9): pass
def ask(peer, word):
    KEPT.append(socket.create_connection((peer, 7)))
    KEPT[0].sendall(b"x\\n")
def boom():
    pass
KEPT = []
"""


@pytest.mark.slow
def test_a_server_goes_on_when_a_thread_loses_its_client(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Python prints the exception of such a thread, and the process lives; it was a crash of the node."""
    monkeypatch.setattr(sys.modules[__name__], "ECHO", ENDS)
    world = make(tmp_path, observe=lambda threads, modules: sorted(threads))
    world.reset(1)
    world.offer([ask("n1", "n2", "a"), External(Kind.CUT, ("n1", "n2"))])
    until(world, "n1>n2:x")
    fault(world, Kind.CUT)
    log = list[str]()
    while enabled := world.enabled():
        log += world.take(enabled[0]).log
    assert log == ["thread answer ended, its peer is gone: [Errno 104] Connection reset by peer"]
    assert world.observe().state(1) == ["main"]


def test_an_input_that_finds_nobody_is_a_line_and_no_crash(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A client fails whenever its server is down; it was a crash of the client."""
    monkeypatch.setattr(sys.modules[__name__], "ECHO", ENDS)
    world = make(tmp_path, observe=lambda threads, modules: sorted(threads))
    world.reset(1)
    world.offer([External(Kind.CRASH, ("n2",)), ask("n1", "n2", "a")])
    fault(world, Kind.CRASH)
    log = list[str]()
    while enabled := world.enabled():
        log += world.take(enabled[0]).log
    assert log == ["input raised ConnectionRefusedError: [Errno 111] Connection refused"]
    assert world.alive(0)


SPINS = """
import time
def serve(): pass
def boom():
    while True:
        try:
            while True: {body}
        except BaseException: pass
"""


@pytest.mark.parametrize("body", ["pass", "time.monotonic()"])
def test_an_interrupt_ends_a_step_whatever_its_thread_catches(
    body: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sys.modules[__name__], "ECHO", SPINS.replace("{body}", body))
    world = make(tmp_path, observe=lambda threads, modules: None)
    (event,) = world.offer([External(Kind.INJECT, ("n1",), "boom", {})])
    main = threading.get_ident()
    timer = threading.Timer(0.1, lambda: signal.pthread_kill(main, signal.SIGINT))
    timer.start()
    with pytest.raises(KeyboardInterrupt):
        while world.take(event):  # a thread that reads the clock is made to wait
            (event,) = world.enabled()
    timer.join()
    world.reset(1)
    world.close()
    assert signal.getsignal(signal.SIGINT) is signal.default_int_handler


def test_an_interrupt_waits_for_the_garbage_collector(world: ThreadsWorld) -> None:
    """What a signal raised there was lost, and no garbage was collected any more."""
    world.reset(1)
    struck = list[str]()

    def strike(phase: str, info: object) -> None:
        if not struck:
            struck.append(phase)
            signal.raise_signal(signal.SIGINT)

    gc.callbacks.append(strike)
    try:
        with pytest.raises(KeyboardInterrupt):
            gc.collect()
            end = time.monotonic() + 5
            while time.monotonic() < end:
                pass
    finally:
        gc.callbacks.remove(strike)
    assert struck == ["start"]


@pytest.mark.slow_after(1)
@pytest.mark.parametrize("place", ["enter", "leave", "_take_away"])
def test_an_interrupt_where_a_step_begins_or_ends_leaves_nothing_in_force(
    place: str, world: ThreadsWorld, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It left the guard of a node on the whole process, and the node's modules in place."""
    path = sys.path[:]
    world.offer([ask("n1", "n2", "a")])
    struck = list[str]()
    method = getattr(ModuleSwitch, place)

    def strike(switch: ModuleSwitch) -> None:
        method(switch)
        if not struck:
            struck.append(place)
            signal.raise_signal(signal.SIGINT)

    def go_on() -> None:
        end = time.monotonic() + 5
        while time.monotonic() < end:
            world.take(world.enabled()[0]) if world.enabled() else world.reset(1)

    monkeypatch.setattr(ModuleSwitch, place, strike)
    with pytest.raises(KeyboardInterrupt):
        go_on()
    assert struck
    (tmp_path / "written").write_text("by nobody's program")
    assert "echo_node" not in sys.modules
    assert sys.path == path


@pytest.mark.slow
def test_an_interrupt_waits_while_demi_itself_uses_the_machine(world: ThreadsWorld) -> None:
    world.reset(1)
    passed = False
    with pytest.raises(KeyboardInterrupt):
        with unguarded():
            signal.raise_signal(signal.SIGINT)
            passed = True
        end = time.monotonic() + 5
        while time.monotonic() < end:
            pass
    assert passed


def test_a_thread_that_is_left_while_it_imports_leaves_no_module_in_place(tmp_path: Path) -> None:
    (tmp_path / "interrupted.py").write_text("import _signal\n_signal.raise_signal(2)\n")
    (tmp_path / "importing.py").write_text("def serve(): pass\ndef load(name): __import__(name)\n")
    program = Program(f"{tmp_path / 'importing.py'}:serve", path=(str(tmp_path),), late=False)
    inputs = {"load": lambda modules, args: modules["importing"].load("interrupted")}
    world = ThreadsWorld({"n1": program}, inputs=inputs)
    MADE.append(world)
    path = sys.path[:]
    (event,) = world.offer([External(Kind.INJECT, ("n1",), "load", {})])
    with pytest.raises(KeyboardInterrupt):
        world.take(event)
    assert "importing" not in sys.modules
    assert sys.path == path


def test_what_the_outside_cannot_do_is_refused(world: ThreadsWorld) -> None:
    world.reset(1)
    for external, error in (
        (External(Kind.START, ("n1",)), "the fault start"),
        (External(Kind.INJECT, ("n1",), "nothing"), "no input 'nothing'"),
        (External(Kind.CUT, ("n1", "n1")), "must be different nodes"),
        (External(Kind.CRASH, ("n9",)), "no node called 'n9'"),
    ):
        with pytest.raises(TargetError, match=error):
            world.offer([external])
    with pytest.raises(TargetError, match="cannot be a node name"):
        ThreadsWorld({"1": Program("x:y")})


@pytest.mark.slow
@pytest.mark.parametrize(("locks", "finds"), [("none", "MoneyKept"), ("held", "NoDeadlock")])
def test_the_example_is_found_shrunk_and_replayed(locks: str, finds: str, tmp_path: Path) -> None:
    def demi(*words: str) -> tuple[int, str]:
        done = subprocess.run(
            [Path(sys.executable).parent / "demi", *words],
            cwd=tmp_path,
            capture_output=True,
            text=True,
            check=False,
        )
        return done.returncode, done.stdout + done.stderr

    example = str(ROOT / "examples" / "bank.py")
    code, said = demi(
        "fuzz", example, "--set", f"locks={locks}", "--seed", "1", "-n", "50", "-j", "1"
    )
    assert code == 1, said
    assert f"id        {finds}" in said
    assert "(2 inputs or faults)" in said
    (trace,) = (tmp_path / "traces").glob("*.min.jsonl")
    code, said = demi("replay", str(trace), "--target", example)
    assert code == 1, said
    assert "each identical" in said
    code, said = demi("view", str(trace), "--plain")
    assert "add#1" in said


@pytest.mark.slow
def test_an_import_that_never_ends_is_named(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(process_setup, "IMPORT_SECONDS", 0.3)
    (tmp_path / "endless.py").write_text("def main(): pass\nwhile True:\n    pass\n")
    alarm = signal.getsignal(signal.SIGALRM)
    with pytest.raises(TargetError, match="the import of a program did not finish") as caught:
        ThreadsWorld({"a": Program(f"{tmp_path / 'endless.py'}:main")})
    assert caught.value.where.startswith("endless.<module>:")
    assert signal.getsignal(signal.SIGALRM) is alarm
    assert signal.getitimer(signal.ITIMER_REAL) == (0.0, 0.0)


def test_a_clock_that_ticks_goes_on_behind_each_import() -> None:
    """Wherever a tick comes: a busy machine stops between any two lines."""
    heard: list[int] = []
    before = signal.signal(signal.SIGALRM, lambda number, _: heard.append(number))
    signal.setitimer(signal.ITIMER_REAL, 1e-4, 1e-4)
    try:
        for _ in range(2000):
            with process_setup.ImportLimit("an import"):
                pass
        heard.clear()
        while not heard:
            pass
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, before)
