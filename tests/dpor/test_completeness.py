"""An exploration that calls itself complete has seen clocks, histories, file locks and all of the state."""

from __future__ import annotations

import random
import sys
from functools import partial

import pytest

import demi
from demi.core.errors import UsageError
from demi.core.events import Program
from demi.core.invariant import Detail, StateInvariant
from demi.core.target import Profile, Target
from demi.dpor.explore import explore
from demi.scheduler.execute import Subject

from . import ordered_programs as programs

REDUCING = "classic", "source", "optimal", "auto"


def subject_of(builder):
    return Subject(builder.target, dict(builder.target.defaults))


def subject_around(make, *invariants):
    return Subject(Target("t", "", lambda _: make(), lambda _: invariants, lambda _: Profile()), {})


def is_violated(subject, algorithm):
    result = explore(subject, Program(), algorithm=algorithm)
    assert result.violations or (result.complete and result.sound)
    return bool(result.violations)


# ---- the clock


class Poller(demi.Node):
    """Holds something between two moments, and looks at the clock once in a period."""

    def __init__(self, begin, end, period=1.0):
        self.begin, self.end, self.period = begin, end, period
        self.holds, self.is_done = not begin, False

    def on_start(self, ctx):
        ctx.set_timer("check", self.period)

    def on_timer(self, ctx, name):
        self.holds, self.is_done = self.begin <= ctx.now < self.end, ctx.now >= self.end
        if not self.is_done:
            ctx.set_timer("check", self.period)


def lease(first, second):
    nodes = {"a": lambda: Poller(*first), "b": lambda: Poller(*second)}
    builder = demi.actors("lease", nodes, timers="ordered", items=(0, 0))

    @builder.invariant
    def one_holder(view):
        return "both hold the lease" if view["a"].holds and view["b"].holds else None

    @builder.eventually
    def ends(view):
        return None if view["b"].is_done else "still waiting"

    return builder


@pytest.mark.parametrize(("end", "is_broken"), [(5.5, True), (2.5, False)])
def test_nodes_that_poll_the_clock_are_in_no_loop(end, is_broken):
    found = explore(subject_of(lease((0, end), (4, 7))), Program()).violations
    assert [violation.invariant for violation, _ in found] == ["one_holder"] * is_broken


def test_a_loop_that_does_not_read_the_clock_is_still_a_livelock():
    class Idler(Poller):
        def on_start(self, ctx):
            self.started = ctx.now
            ctx.set_timer("check", 1.0)

        def on_timer(self, ctx, name):
            ctx.set_timer("check", 1.0)

    builder = demi.actors("idle", {"a": lambda: Idler(0, 1)}, timers="ordered", items=(0, 0))

    @builder.eventually
    def ends(view):
        return "still waiting"

    ((violation, _),) = explore(subject_of(builder), Program(), algorithm="source").violations
    assert violation.fingerprint == "ends/livelock"


@pytest.mark.parametrize("algorithm", ["stateful", "auto"])
def test_an_invariant_that_reads_the_time_makes_it_part_of_the_state(algorithm):
    class Ticker(demi.Node):
        def on_start(self, ctx):
            ctx.set_timer("tick", 1.0)

        def on_timer(self, ctx, name):
            ctx.set_timer("tick", 1.0)

    builder = demi.actors("late", {"a": Ticker}, timers="ordered", items=(0, 0))

    @builder.invariant
    def is_early(view):
        return "too late" if view.now > 4 else None

    assert is_violated(subject_of(builder), algorithm)


@pytest.mark.slow
def test_random_pollers_agree_with_naive_enumeration():
    verdicts = set()
    for seed in range(40):
        draw = random.Random(seed)
        times = [(draw.randint(0, 4), draw.randint(3, 6), draw.choice([1.0, 2.0])) for _ in "ab"]
        truth = is_violated(subject_of(lease(*times)), "naive")
        verdicts.add(truth)
        for algorithm in ("stateful", "auto"):
            assert is_violated(subject_of(lease(*times)), algorithm) == truth, (seed, algorithm)
    assert verdicts == {True, False}


# ---- histories

STORE = """
import socket

import demi

JOURNAL = demi.Journal()


def main(name):
    link, value = socket.socket(type=socket.SOCK_DGRAM), b""
    link.bind(("", 7))
    if name == "store":
        link.sendto(b"write", ("w", 7))
        link.sendto(b"read", ("r", 7))
    while True:
        word = link.recv(10)
        if word == b"write":
            JOURNAL.invoke("write", 1)
            link.sendto(b"put", ("store", 7))
        elif word == b"put":
            link.sendto(b"copy", ("cache", 7))
        elif word == b"done":
            JOURNAL.ok(None)
        elif word == b"copy":
            value = b"1"
        elif word == b"read":
            JOURNAL.invoke("read", None)
            link.sendto(b"get", ("cache", 7))
        elif word == b"get":
            link.sendto(b"=" + value, ("r", 7))
        else:
            JOURNAL.ok(int(word[1:]) if word[1:] else None)
        if word == ACKNOWLEDGED_AT:
            link.sendto(b"done", ("w", 7))
"""


@pytest.fixture
def store(tmp_path, monkeypatch):
    """Make threads whose write is acknowledged at `put`, before the cache has it, or at `copy`."""
    for name in ("numpy.random", "numpy"):  # Threads would share its generator.
        monkeypatch.delitem(sys.modules, name, raising=False)

    def make(acknowledged_at):
        file = tmp_path / "store.py"
        file.write_text(f"ACKNOWLEDGED_AT = {acknowledged_at!r}\n{STORE}")
        nodes = dict.fromkeys(("cache", "r", "store", "w"), f"{file}:main")
        builder = demi.programs("stale", nodes, items=(0, 0))
        builder.check(demi.Linearizable(demi.Register()))
        builder.observe(lambda program: {"history": program.JOURNAL.events})
        return subject_of(builder)

    return make


@pytest.mark.slow_after(1)
@pytest.mark.parametrize("algorithm", [*REDUCING[::-1], "naive"])
@pytest.mark.parametrize("acknowledged_at", [b"put", b"copy"])
def test_a_stale_read_is_found_by_every_algorithm(store, acknowledged_at, algorithm):
    with store(acknowledged_at) as subject:
        assert is_violated(subject, algorithm) == (acknowledged_at == b"put")


class Replica(demi.Node):
    """Passes a write on along a chain, acknowledges it if that is its part, and answers reads."""

    def __init__(self, successor, acknowledges):
        self.successor, self.acknowledges, self.value = successor, acknowledges, None

    def on_message(self, ctx, sender, msg):
        operation, value, client = msg
        if operation == "read":
            ctx.send(client, ("ok", self.value))
            return
        self.value = value
        if self.successor:
            ctx.send(self.successor, msg)
        if self.acknowledges:
            ctx.send(client, ("ok", None))


class Client(demi.Node):
    """Makes its operations sequentially. Each begins with a message, so that it can begin at any time."""

    def __init__(self, name, operations):
        self.name, self.operations, self.journal = name, operations, demi.Journal()

    def on_start(self, ctx):
        if self.operations:
            ctx.send(self.name, ("next", None))

    def on_message(self, ctx, sender, msg):
        if msg[0] == "ok":
            self.journal.ok(msg[1])
            self.on_start(ctx)
            return
        (server, operation, value), *self.operations = self.operations
        self.journal.invoke(operation, value)
        ctx.send(server, (operation, value, self.name))


def random_chain(seed):
    draw = random.Random(seed)
    chain = ["s1", "s2", "s3"][: draw.randint(2, 3)]
    acknowledger = draw.choice(chain)
    reads = [(draw.choice(chain), "read", None) for _ in range(draw.randint(1, 2))]
    nodes = {
        name: partial(Replica, successor, name == acknowledger)
        for name, successor in zip(chain, [*chain[1:], None], strict=True)
    }
    for name, operations in zip(draw.sample("ab", 2), ([("s1", "write", 1)], reads), strict=True):
        nodes[name] = partial(Client, name, operations)
    builder = demi.actors("chain", nodes, items=(0, 0))
    builder.check(demi.Linearizable(demi.Register()))
    builder.observe(
        lambda node: {"history": node.journal.events if isinstance(node, Client) else ()}
    )
    return subject_of(builder)


@pytest.mark.slow
def test_random_histories_agree_with_naive_enumeration():
    verdicts = []
    for seed in range(40):
        verdicts.append(is_violated(random_chain(seed), "naive"))
        for algorithm in (*REDUCING, "stateful"):
            assert is_violated(random_chain(seed), algorithm) == verdicts[-1], (seed, algorithm)
    assert 10 <= sum(verdicts) <= 30


@pytest.mark.slow
@pytest.mark.parametrize(("clash", "is_broken"), [(((), ("a",)), True), ((("b",), ()), False)])
def test_the_default_checks_every_moment_of_threads(clash, is_broken, tmp_path):
    rules = {
        "n1": {"start": [["send", "n2", "a"], ["send", "n3", "a"]]},
        "n2": {},
        "n3": {},
    }

    def look(view):
        return Detail((), "both") if (view.state(1), view.state(2)) == clash else None

    make = programs.threads_world(tmp_path, rules)
    with subject_around(make, StateInvariant("Apart", "", look)) as subject:
        assert is_violated(subject, "auto") == is_broken


# ---- file locks


@pytest.mark.slow
@pytest.mark.needs("ptrace")
def test_random_lockers_agree_with_naive_enumeration(tmp_path):
    assert programs.compare(programs.locks_case, range(2), tmp_path, 30, ["source"])[0] == 2


def lockers(folder):
    rules = {"n1": {"start": [["send", "n2", "a"], ["send", "n3", "a"]]}}
    return programs.processes_world(
        folder, rules | {name: {"a": [["lock"]]} for name in ("n2", "n3")}
    )


@pytest.mark.slow
@pytest.mark.needs("ptrace")
@pytest.mark.parametrize("algorithm", REDUCING)
def test_either_process_may_get_a_lock(algorithm, tmp_path):
    assert len(programs.outcomes(lockers(tmp_path), [], algorithm).outcomes) == 2


# ---- state that cannot be seen, and searches that earlier rules have saved


def test_a_stateful_search_refuses_a_controller():
    with (
        subject_around(programs.network_world("line:2")) as subject,
        pytest.raises(UsageError, match="memory of its controllers"),
    ):
        explore(subject, Program(), algorithm="stateful")


def test_a_stateful_search_refuses_threads(store):
    with store(b"put") as subject, pytest.raises(UsageError, match="memory of its programs"):
        explore(subject, Program(), algorithm="stateful")
