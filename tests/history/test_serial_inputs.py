"""`demi.Serial()` of systems of every kind: the system itself says what clients may be told."""

from __future__ import annotations

import sys
from dataclasses import dataclass

import pytest
from needs import require

import demi
from demi.authoring.builder import TargetBuilder
from demi.core.errors import TargetError
from demi.core.target import configure, restrict_invariants
from demi.fuzzer.plan import make_plan
from demi.fuzzer.run import one_run
from demi.scheduler.execute import Subject

ANSWERS = "Serial/answers: add"


class Server(demi.Node):
    """A counter that clients raise in one step or in two.  A lease ends after a while."""

    def __init__(self):
        self.value, self.owner = 0, ""

    def on_message(self, ctx, sender, msg):
        if msg == "lock":
            free = not self.owner
            if free:
                self.owner = sender
                ctx.set_timer("lease", 5.0)
            ctx.send(sender, ("done", free))
        elif msg == "read":
            ctx.send(sender, ("value", self.value))
        else:
            self.value = self.value + 1 if msg == "add" else msg[1]
            ctx.send(sender, ("done", self.value))

    def on_timer(self, ctx, name):
        self.owner = ""


class Client(demi.Node):
    def __init__(self, atomic):
        self.atomic, self.history, self.what = atomic, demi.Journal(), ""

    def on_message(self, ctx, sender, msg):
        if sender == "ext":
            if self.history.busy:
                return
            self.what = msg
            self.history.invoke(msg)
            ctx.send("server", "read" if msg == "add" and not self.atomic else msg)
        elif self.what == "add" and msg[0] == "value":
            ctx.send("server", ("write", msg[1] + 1))
        else:
            self.history.ok(msg[1])


def counter(*more, inputs=("add", "read"), **options) -> TargetBuilder:
    target = demi.actors(
        "counter",
        {"server": Server, "a": Client, "b": Client, "c": Client},
        settings={"atomic": False},
        invariants=[demi.Serial(), *more],
        items=(2, 6),
        **options,
    )

    @target.input("a", "b", "c", what=list(inputs))
    def ask(what):
        return what

    return target


@dataclass(frozen=True)
class Counting:
    """The model that `demi.Linearizable` needs for the same."""

    name: str = "counting"
    functions: frozenset[str] = frozenset({"add", "read"})
    pure: frozenset[str] = frozenset({"read"})
    initial: int = 0

    def apply(self, state, f, argument):
        after = state + (f == "add")
        return after, after

    def agrees(self, f, answer, told):
        return answer == told

    def spare(self, operations):
        return frozenset()


@pytest.mark.slow
def test_the_verdict_is_that_of_a_model() -> None:
    target = counter(demi.Linearizable(Counting()), spacing=(0, 2)).target
    config, verdicts = configure(target), []
    for name in ("Serial", "Linearizability"):
        with Subject(restrict_invariants(target, config, [name]), config) as subject:
            plan = make_plan(target, config, (), "", 3, 0, seed=0)
            found = [one_run(subject, plan, number).violation for number in range(100)]
            verdicts.append([one is not None for one in found])
    assert verdicts[0] == verdicts[1]
    assert 10 < sum(verdicts[0]) < 90


@pytest.mark.slow
@pytest.mark.parametrize(
    "target",
    [counter(), counter(faults=["crash", "cut", "duplicate"]), counter(inputs=["lock", "read"])],
    ids=["right", "with faults", "a lease that ends"],
)
def test_a_right_system_is_clean(target) -> None:
    hunt = demi.fuzz(target, runs=200, settings={"atomic": True})
    assert (hunt.runs, hunt.violations) == (200, ())


SERVICE = """
import asyncio, socket, threading, demi
VALUE, JOURNAL = [0], demi.Journal()
def serve():
    listener = socket.create_server(("0.0.0.0", 700))
    while True:
        threading.Thread(target=answer, args=listener.accept()[:1]).start()
def answer(client):
    with client, client.makefile("rw") as lines:
        for line in lines:
            before = VALUE[0]
            threading.Event().wait(0.01)
            VALUE[0] = before + 1
            print(VALUE[0], file=lines, flush=True)
def idle():
    pass
def ask():
    if not JOURNAL.busy:
        JOURNAL.invoke("add")
        with socket.create_connection(("server", 700)) as server, server.makefile("rw") as lines:
            print("add", file=lines, flush=True)
            JOURNAL.ok(int(lines.readline()))
"""


def threads(folder) -> TargetBuilder:
    program = folder / "service.py"
    program.write_text(SERVICE)
    target = demi.programs(
        "counter",
        {"server": f"{program}:serve", "a": f"{program}:idle", "b": f"{program}:idle"},
        framing={700: demi.Lines()},
        invariants=[demi.Serial()],
    )

    @target.observe
    def seen(program):
        return {"history": program.JOURNAL.events}

    @target.input("a", "b")
    def add(program):
        program.ask()

    return target


def asyncio_services(folder) -> TargetBuilder:
    import asyncio

    async def serve(host):
        host.state = {"value": 0}

        async def answer(reader, writer):
            while await reader.readline():
                before = host.state["value"]
                await asyncio.sleep(0.01)
                host.state["value"] = before + 1
                writer.write(b"%d\n" % host.state["value"])
            writer.close()

        await asyncio.start_server(answer, "0.0.0.0", 700)

    async def client(host):
        host.state = {"history": demi.Journal()}

    target = demi.services(
        "counter",
        {"server": serve, "a": client, "b": client},
        framing={700: demi.Lines()},
        invariants=[demi.Serial()],
    )

    @target.observe("a", "b")
    def seen(state):
        return {"history": state["history"].events}

    @target.input("a", "b")
    async def add(host):
        journal = host.state["history"]
        if not journal.busy:
            journal.invoke("add")
            reader, writer = await asyncio.open_connection("server", 700)
            writer.write(b"add\n")
            journal.ok(int(await reader.readline()))
            writer.close()

    return target


PROGRAM = """
import socket, sys
if sys.argv[1] == "serve":
    import threading
    value = 0
    def answer(client):
        global value
        for line in client.makefile():
            value = value if line == "get\\n" else int(line)
            client.sendall(b"%d\\n" % value)
    listener = socket.create_server(("", 700))
    while True:
        threading.Thread(target=answer, args=listener.accept()[:1]).start()
server = socket.create_connection((sys.argv[1], 700))
for _ in sys.stdin:
    server.sendall(b"get\\n")
    server.sendall(b"%d\\n" % (int(server.recv(100)) + 1))
    print('{"ok": %d}' % int(server.recv(100)), flush=True)
"""


def processes(folder) -> TargetBuilder:
    program = folder / "counter.py"
    program.write_text(PROGRAM)
    run = f"{sys.executable} -S {program}"
    target = demi.processes(
        "counter",
        {"server": f"{run} serve", "a": f"{run} {{server}}", "b": f"{run} {{server}}"},
        framing={700: demi.Lines()},
        invariants=[demi.Serial()],
    )

    @target.input("a", "b")
    def add():
        return {"add": 1}

    return target


@pytest.mark.slow
@pytest.mark.parametrize("make", [asyncio_services, threads, processes])
def test_a_lost_addition_is_found_and_repeats(make, tmp_path) -> None:
    if make is processes:
        require("ptrace")
    target = make(tmp_path)
    (found,) = demi.fuzz(target, runs=60, seed=1, minimize=False).violations
    assert found.violation.fingerprint == ANSWERS
    *_, one, other, instead = found.violation.detail.rows
    assert {one[0], other[0]} == {"at once"}
    assert one[2] == other[2] != instead[2]
    again = demi.replay(found.run.trace, target=target)
    assert (again.divergence, again.violation) == ("", found.violation)


def test_what_cannot_be_repeated_is_refused() -> None:
    class Busy(demi.Node):
        def on_start(self, ctx):
            self.history = demi.Journal()
            self.history.invoke("read")

    target = demi.actors("t", {"a": Busy}, invariants=[demi.Serial()])
    with pytest.raises(TargetError, match="'read' of a was not started by an input"):
        demi.fuzz(target, runs=1)
