"""Programs as black boxes: real ones behind proxies, whose messages still wait for permission."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import psutil
import pytest

import demi
from demi.core.errors import EnvironmentFailure, TargetError
from demi.core.events import Event, External, Kind
from demi.core.target import configure
from demi.interpose.black_box import addresses, machines, process_tree
from demi.interpose.black_box.world import BlackBoxWorld
from demi.interpose.processes.programs import launch

PROGRAM = """
import selectors, socket, sys
if sys.argv[1] == "serve":
    value, waiting = 0, selectors.DefaultSelector()
    listener = socket.create_server((sys.argv[2], 7000))
    waiting.register(listener, selectors.EVENT_READ)
    print("value 0", flush=True)
    while True:
        for key, _ in waiting.select():
            if key.fileobj is listener:
                waiting.register(listener.accept()[0], selectors.EVENT_READ)
            elif words := key.fileobj.recv(100).split():
                value = int(words[1]) if words[0] == b"set" else value
                print("value", value, flush=True)
                key.fileobj.sendall(b"%d\\n" % value)
            else:
                waiting.unregister(key.fileobj)
for line in sys.stdin:
    server = socket.create_connection((sys.argv[2], 7000))
    server.sendall(b"get\\n")
    server.sendall(b"set %d\\n" % (int(server.recv(100)) + 1))
    print('{"ok": %d}' % int(server.recv(100)), flush=True)
"""


@pytest.fixture
def world(tmp_path: Path) -> Iterator[BlackBoxWorld]:
    def node(role: str) -> demi.Server:
        command = [sys.executable, "-S", "program.py", role, "{server}"]
        shows = {"value": r"value (\d+)"} if role == "serve" else {}
        return demi.Server(command, files={"program.py": PROGRAM}, shows=shows)

    nodes = {"server": node("serve"), "c1": node("add"), "c2": node("add")}
    builder = demi.processes("counter", nodes, framing={7000: demi.Lines()}, black_box=True)

    @builder.input("c1", "c2")
    def add() -> dict[str, int]:
        return {"add": 1}

    made = builder.target.make(configure(builder.target))
    assert isinstance(made, BlackBoxWorld)
    yield made
    made.close()


def take(world: BlackBoxWorld, *labels: str) -> None:
    """Deliver messages, each the first one of its kind."""
    for label in labels:
        event = next(
            one for one in world.enabled() if label in (world.label(one), name(world, one))
        )
        assert world.step(event).failure is None


def name(world: BlackBoxWorld, event: Event) -> str:
    return f"{world.names[event[2]]}:{world.label(event)}" if event[0] == Kind.DELIVER else ""


@pytest.mark.slow
def test_messages_of_real_programs_wait_for_their_order(world: BlackBoxWorld) -> None:
    can = world.capabilities
    assert (can.tier, can.how, can.exact) == ("T2", "black box", False)
    before = set(psutil.Process().children(recursive=True))
    world.reset(0)
    world.offer([demi.input("c1", "add"), demi.input("c2", "add")])
    take(
        world, "add", "add", "c1:connect", "c2:connect", "accepted", "accepted", "c1:get", "c2:get"
    )
    take(world, "0", "0", "c1:set", "c2:set", "1", "1")  # both clients were told 0
    view = world.observe()
    assert view["server"].value == "1"
    assert [event.value for name in ("c1", "c2") for event in view[name].history[1:]] == [1, 1]

    cut, again = world.offer([External(Kind.CUT, ("c1", "server")), demi.input("c1", "add")])
    world.step(cut)
    failure = world.step(again).failure
    assert failure is not None and (failure.node, failure.error) == ("c1", "exit 1")
    assert not world.alive(1) and world.alive(0)  # it was refused, and ended
    children = set(psutil.Process().children(recursive=True)) - before
    assert len(children) >= 2
    world.close()
    assert not any(one.is_running() and one.status() != "zombie" for one in children)


def test_a_world_with_another_temporary_folder_gets_other_addresses(tmp_path, monkeypatch):
    target = demi.processes("one", {"n1": "sleep 99"}, black_box=True).target
    with ExitStack() as stack:
        used = set()
        for name in ("first", "second"):
            (tmp_path / name).mkdir()
            monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / name))
            world = stack.enter_context(closing(target.make(configure(target))))
            world.reset(0)
            used.add(world.addresses(0)["n1"])
    assert len(used) == 2


WORKER = """
import demi
from demi.core.target import configure

target = demi.processes("one", {"n1": "sleep 99"}, black_box=True).target
world = target.make(configure(target))
world.reset(0)
print(world.addresses(0)["n1"], flush=True)
input()
"""


@pytest.mark.slow
def test_the_addresses_of_a_killed_worker_stay_reserved_while_its_programs_run(monkeypatch):
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen([sys.executable, "-c", WORKER], text=True, **pipes) as worker:
        block = int(worker.stdout.readline().split(".")[1])
        children = psutil.Process(worker.pid).children()
        (keeper,) = [one for one in children if one.cmdline()[-1].endswith("keeper.py")]
        keeper.suspend()  # A busy machine delays it in the same way.
        worker.kill()
    monkeypatch.setattr(addresses, "BLOCKS", range(block, block + 1))
    try:
        with pytest.raises(EnvironmentFailure, match="all are in use"):
            addresses.AddressBlock()
    finally:
        keeper.resume()


KILLED_AT_ONCE = """
import os, signal, subprocess
from demi.interpose.black_box.keeper import Keeper

class Fatal(subprocess.Popen):
    def __init__(self, command, **options):
        super().__init__(command, **options)
        if command[0] == "sh":
            os.kill(os.getpid(), signal.SIGKILL)

subprocess.Popen = Fatal
Keeper().start(["sh", "-c", "sleep 99; echo survived"])
"""


@pytest.mark.slow
def test_a_program_ends_if_demi_is_killed_while_it_starts():
    done = subprocess.run([sys.executable, "-c", KILLED_AT_ONCE], capture_output=True, check=False)
    assert (done.returncode, done.stdout) == (-signal.SIGKILL, b"")


def test_what_the_outside_cannot_do_is_refused(world: BlackBoxWorld) -> None:
    world.reset(0)
    with pytest.raises(TargetError, match="power_loss is not possible in black-box"):
        world.offer([demi.power_loss("server")])


def test_where_nothing_can_be_intercepted_programs_run_as_black_boxes(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(sys, "platform", "darwin")
    launch._probe_tracing.cache_clear()
    target = demi.processes("one", {"n1": "true"}).target
    made = target.make(configure(target))
    assert isinstance(made, BlackBoxWorld)
    assert "only on Linux" in made.notices.take()[0]
    made.close()


def test_a_program_that_never_rests_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(machines, "REST_SECONDS", 0.05)
    spins = demi.Server([sys.executable, "-S", "-c", "while True: pass"])
    target = demi.processes("busy", {"n1": spins, "n2": "sleep 9"}, black_box=True).target
    world = target.make(configure(target))
    assert isinstance(world, BlackBoxWorld)
    world.reset(0)
    told = world.notices.take()
    world.close()
    # On a busy machine, the start of n2 can take that long too.
    assert (
        "n1 was still busy 0.05 s after an event, "
        "so the run continued without waiting for it and may not repeat"
    ) in told


def test_a_suspended_program_is_at_rest() -> None:
    child = subprocess.Popen([sys.executable, "-S", "-c", "while True: pass"])
    child.send_signal(signal.SIGSTOP)
    os.waitpid(child.pid, os.WUNTRACED)
    assert (
        process_tree.sample_cpu_use(child.pid) == process_tree.sample_cpu_use(child.pid) is not None
    )
    child.kill()
    child.wait()


def test_time_without_a_processor_does_not_count(monkeypatch: pytest.MonkeyPatch) -> None:
    """On a busy machine, a controller that starts was taken for one that never listens."""
    held_up = iter([0.0, 60.0, 60.0])
    monkeypatch.setattr(process_tree, "_longest_cpu_wait", lambda leaders: next(held_up))
    patience = process_tree.Patience(0.0, 1)
    assert not patience.has_expired()
    assert not patience.has_expired()  # a minute is left
    monkeypatch.undo()
    assert process_tree.Patience(0.0, os.getpid()).has_expired()


ONCE = """
import pathlib, demi
server = demi.Server(["sh", "-c", "while read word; do echo $word; done"])
target = demi.processes("once", {"n": server}, black_box=True, items=(1, 1))
@target.input("n")
def say():
    return "hello"
@target.invariant
def is_silent(view):
    if view.printed("n") and not any(pathlib.Path("traces").glob("*.jsonl")):
        return "it has spoken"
"""


@pytest.mark.slow
def test_a_violation_that_does_not_repeat_is_reported_without_minimizing(tmp_path: Path) -> None:
    (tmp_path / "once.py").write_text(ONCE)
    command = [sys.executable, "-m", "demi", "fuzz", "once.py", "--seed=1", "-j1", "-n3"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert done.returncode == 1 and "id        is_silent" in done.stdout, done.stderr
    assert "so it is not minimized" in " ".join((done.stdout + done.stderr).split())
