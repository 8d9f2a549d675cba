"""Where a fault that is given as a word happens: at links that carry something, in both directions."""

from __future__ import annotations

import asyncio
import sys
from collections import Counter
from functools import partial
from pathlib import Path
from random import Random
from typing import Any

import pytest

import demi
from demi.authoring.faults import SKEWS
from demi.core.events import Kind
from demi.core.target import as_target
from demi.faults.kinds import BY_NAME, Scope
from demi.fuzzer.plan import generate, make_plan, program_of
from demi.scheduler.execute import Subject


class Quiet(demi.Node):
    """Says nothing."""


class Client(demi.Node):
    def __init__(self) -> None:
        self.answered = 0

    def on_message(self, ctx: Any, sender: str, msg: Any) -> None:
        if sender == "ext":
            ctx.send("server", "ask")
        else:
            self.answered += 1


class Server(demi.Node):
    def __init__(self) -> None:
        self.done = 0

    def on_message(self, ctx: Any, sender: str, msg: Any) -> None:
        self.done += 1
        ctx.send(sender, "answer")


async def idle(host: Any) -> None:
    """A service that does nothing."""


def links(
    words: list[str], named: tuple[str, ...] = (), services: bool = True
) -> dict[str, set[str]]:
    """word -> the links that 60 draws of it name."""
    nodes: Any = {"a": idle, "b": idle} if services else {"a": Quiet, "b": Quiet}
    make: Any = demi.services if services else demi.actors
    built = make("pair", nodes)
    for word in words:
        built.fault(word, *named)
    random, found = Random(1), {}
    for choice in as_target(built).profile({}).choices:
        made = [choice.make(random.randrange, ("a", "b"), i) for i in range(60)]
        found[choice.name] = {">".join(one.nodes) for events in made for one in events}
    return found


@pytest.mark.parametrize(
    "word",
    sorted(
        {name for name, kind in BY_NAME.items() if kind.effect and kind.scope is not Scope.NODE}
        - {"cut"}
    ),
)
def test_a_fault_goes_both_ways_unless_two_nodes_are_named(word: str) -> None:
    assert links([word]) == {word: {"a>b", "b>a"}}
    assert links([word], ("b", "a")) == {word: {"b>a"}}
    assert links(["cut"]) == {"cut": {"a>b"}}, "both ways at once have one name"


def asking(first: str) -> Any:
    """A client and its server, declared in this order or the other, among nodes that say nothing."""
    kinds = {"client": Client, "server": Server}
    order = sorted(kinds, key=lambda name: name != first)
    nodes = {name: kinds[name] for name in order} | {f"idle{i}": Quiet for i in range(6)}
    built = demi.actors("asking", nodes, faults=["drop"], items=(3, 3))
    built.input("client")(go)
    built.quiescence(nobody_waits)
    return built


def go() -> str:
    return "go"


def nobody_waits(view: Any) -> str | None:
    """What the server has done, the client knows."""
    missing = view["server"].done - view["client"].answered
    return f"{missing} answers were lost" if missing else None


@pytest.mark.parametrize("first", ["client", "server"])
def test_a_lost_answer_is_found_whoever_is_declared_first(first: str) -> None:
    """Only 2 of 56 links carry anything, so a fault at a link drawn blindly is hardly ever one."""
    hunt = demi.fuzz(asking(first), runs=40, minimize=False)
    assert [found.violation.invariant for found in hunt.violations] == ["nobody_waits"]
    run = hunt.violations[0].run
    assert demi.replay(run).violation == run.violation, "its trace names the link where it happened"
    assert "ext:drop(server>client)" in " ".join(run.events)


def test_an_exploration_has_its_faults_where_traffic_is() -> None:
    """Seed 0 drops a request only, which loses no answer."""
    found = [
        demi.explore(asking("client"), inputs=3, seed=seed, minimize=False) for seed in range(5)
    ]
    assert [bool(one) for one in found] == [False, True, True, True, True]


def test_what_follows_messages_happens() -> None:
    hunt = demi.fuzz(without_property(), runs=100, strategy="random")
    seen = hunt.activity
    drops = ("fault", "drop")
    share = seen.happened[drops] / seen.possible[drops]
    assert share > 1 / 3, "blindly it is 2 of 56; the others come when no message is left"


def without_property() -> Any:
    nodes = {"client": Client, "server": Server} | {f"idle{i}": Quiet for i in range(6)}
    built = demi.actors("asking", nodes, faults=["drop"], items=(5, 5))
    built.input("client")(go)
    return built


def test_ids_differ_wherever_faults_go() -> None:
    """Two faults of one word may end at one link."""
    profile = as_target(without_property()).profile({})
    names = ("client", "server", *(f"idle{i}" for i in range(6)))
    for seed in range(50):
        drops = [
            one
            for one in generate(profile, names, seed, follow=True).externals()
            if one.kind == Kind.DROP
        ]
        assert [one.nth for one in drops] == list(range(1, len(drops) + 1))
        assert all(one.among == names for one in drops)
        fixed = generate(profile, names, seed).externals()
        assert not any(one.among for one in fixed), (
            "an exploration takes them where they were drawn"
        )


IDLE = [f"idle{i}" for i in range(4)]
CHAIN = """
import socket, sys, time

def client():
    time.sleep(1)  # the servers listen
    for _ in range(6):
        ask("gateway")
    socket.create_server(("", 7001)).accept()  # nobody comes

def gateway():
    serve(lambda: ask("store"))

def store():
    serve(lambda: None)

def idle():
    pass

def ask(name):
    try:
        with socket.create_connection((name, 7000), 5) as connection:
            connection.settimeout(5)
            connection.sendall(b"ask")
            connection.recv(9)
    except OSError:
        pass

def serve(work):
    server = socket.create_server(("", 7000))
    while True:
        connection, _ = server.accept()
        with connection:
            connection.settimeout(5)
            try:
                connection.recv(9)
                work()
                connection.sendall(b"done")
            except OSError:
                pass

if __name__ == "__main__":
    globals()[sys.argv[1]]()
"""


class Asks(demi.Node):
    """Each asks the next one when it is asked."""

    def __init__(self, name: str) -> None:
        self.next = {"client": "gateway", "gateway": "store"}.get(name, "")
        self.asked = 0

    def on_start(self, ctx: Any) -> None:
        if ctx.name == "client":
            ctx.set_timer("ask", 1)

    def on_timer(self, ctx: Any, name: str) -> None:
        ctx.send("gateway", "ask")
        ctx.set_timer("ask", 1)

    def on_message(self, ctx: Any, sender: str, msg: Any) -> None:
        self.asked += 1
        if self.next:
            ctx.send(self.next, "ask")


async def asks(host: Any) -> None:
    async def ask(name: str) -> None:
        try:
            async with asyncio.timeout(5):
                reader, writer = await asyncio.open_connection(name, 7000)
                writer.write(b"ask")
                await reader.read(9)
                writer.close()
        except OSError, TimeoutError:
            pass

    async def served(reader: Any, writer: Any) -> None:
        await reader.read(9)
        if host.name == "gateway":
            await ask("store")
        writer.write(b"done")
        writer.close()

    if host.name != "client":
        await asyncio.start_server(served, "0.0.0.0", 7000)
        return
    await asyncio.sleep(1)
    for _ in range(6):
        await ask("gateway")


def chain(how: str, folder: Path, word: str) -> Any:
    """A client, a gateway and a store, between which all traffic is, among nodes that say nothing."""
    names, options = ["client", *IDLE, "gateway", "store"], {"faults": [word], "items": (1, 1)}
    if how == "actors":
        return demi.actors("chain", {name: partial(Asks, name) for name in names}, **options)
    if how == "asyncio":
        nodes = {name: None if name in IDLE else asks for name in names}
        return demi.services("chain", nodes, **options)
    file = folder / "chain.py"
    file.write_text(CHAIN)
    does = {name: "idle" if name in IDLE else name for name in names}
    if how == "threads":
        return demi.programs("chain", {one: f"{file}:{does[one]}" for one in names}, **options)
    commands = {one: f"{sys.executable} -S {file} {does[one]}" for one in names if one not in IDLE}
    return demi.processes("chain", {**commands, "idle0": "sleep 1", "idle1": "sleep 1"}, **options)


@pytest.mark.slow
@pytest.mark.parametrize("how", ["actors", "asyncio", "threads", "processes"])
def test_faults_of_links_go_where_traffic_is(how: str, tmp_path: Path) -> None:
    """Drawn blindly, 2 of 21 cuts come to a link that is used."""
    words = {"actors": ["cut", "cut_one_way"], "asyncio": ["cut", "cut_one_way", "stale_dns"]}
    for word in words.get(how, ["cut"]):
        with Subject(as_target(chain(how, tmp_path, word)), {}) as subject:
            plan = make_plan(subject.target, {}, (), "", 3, 80)
            programs = [[*program_of(subject, plan, number).externals()] for number in range(80)]
        assert all(len({one.nodes for one in faults}) == 1 for faults in programs)
        seen = Counter(">".join(faults[0].nodes) for faults in programs)
        both = word != "cut"
        links = {"client>gateway", "gateway>store"} | (
            {"gateway>client", "store>gateway"} if both else set()
        )
        assert set(seen) == links
        assert min(seen.values()) > 80 / len(links) / 2, "each is about as likely as another"


@pytest.mark.parametrize("workers", [1, 2])
def test_a_cut_that_matters_is_found(workers: int) -> None:
    """The run that finds it is the same for any number of processes, and its trace replays."""
    names = ["client", *IDLE, "gateway", "store"]
    built = demi.actors(
        "chain", {one: partial(Asks, one) for one in names}, faults=["cut"], items=(1, 1)
    )
    built.invariant(store_is_asked)
    hunt = demi.fuzz(built, runs=20, steps=40, workers=workers, minimize=False)
    found = hunt.violations[0]
    assert (found.violation.invariant, found.seed) == ("store_is_asked", 3)
    assert demi.replay(found.run).violation == found.violation


def store_is_asked(view: Any) -> str | None:
    """What the gateway was asked, the store was asked soon after."""
    missing = view["gateway"].asked - view["store"].asked
    return f"{missing} are missing" if missing > 5 else None


def test_clocks_go_back_and_drift() -> None:
    built = demi.services("clock", {"a": idle}, faults=["skew"])
    make = as_target(built).profile({}).choices[0].make
    random = Random(1)
    seen = Counter(make(random.randrange, ("a",), i)[0].args["seconds"] for i in range(400))
    assert set(seen) == set(SKEWS) and min(seen.values()) > 25
    assert min(SKEWS) < -1000 and max(SKEWS) > 1000 and min(map(abs, SKEWS)) < 0.1
