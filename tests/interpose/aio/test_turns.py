"""Interruptions between turns: against asyncio's own loop, stepped through every choice."""

from __future__ import annotations

import asyncio
import json
from dataclasses import replace
from types import SimpleNamespace
from typing import Any

import pytest
from aio_programs import do, enabled, ext, take
from marks import one_in
from turn_programs import PROGRAMS, Program, noted

from demi.core.events import Kind, number
from demi.core.events import Program as Inputs
from demi.core.invariant import Detail, StateInvariant
from demi.core.target import Profile, Target
from demi.dpor.bounds import Bounds
from demi.dpor.explore import explore
from demi.dpor.state_stack import Space
from demi.fuzzer.plan import FuzzPlan
from demi.fuzzer.record import record_run
from demi.fuzzer.run import one_run
from demi.interpose.asyncio.host import Host, Service
from demi.interpose.asyncio.world import AsyncioWorld
from demi.minimizer.driver import minimize
from demi.scheduler.execute import Subject, record

ENOUGH = 9  # interruptions: more than any program here has events


class Stepped(asyncio.BaseEventLoop):
    """asyncio's own `_run_once`; what arrives and how much time passes between two turns is chosen."""

    def __init__(self, choose: Any) -> None:
        super().__init__()
        self._selector = self
        self._choose = choose
        self._now = 0.0
        self._clock_resolution = 1e-9
        self.coming: list[Any] = []

    def time(self) -> float:
        return self._now

    def select(self, timeout: float | None) -> list[Any]:
        """Any of what is on its way, in any order; then time may pass to any deadline."""
        arrived: list[Any] = []
        deadlines = sorted({one._when for one in self._scheduled if not one._cancelled})
        while self.coming:
            must = not (self._ready or arrived or deadlines)
            at = self._choose(len(self.coming) + (not must))
            if at == len(self.coming):
                break
            arrived.append(self.coming.pop(at))
        idle = not (self._ready or arrived)
        if deadlines:
            at = self._choose(len(deadlines) + (not idle))
            if at < len(deadlines):
                self._now = max(self._now, deadlines[at])
        return arrived

    def _process_events(self, events: list[Any]) -> None:
        for call in events:
            self.call_soon(self.arrive, call)

    def arrive(self, call: Any) -> None:
        made = call()
        if asyncio.iscoroutine(made):
            self.create_task(made)

    def pending(self) -> bool:
        timers = any(not one._cancelled for one in self._scheduled)
        return bool(self._ready or self.coming or timers)


def every_outcome(program: Program) -> set[str]:
    """Plain enumeration: run again for every list of choices."""
    outcomes, path = set(), list[list[int]]()
    while True:
        at = 0

        def choose(bound: int) -> int:
            nonlocal at
            at += 1
            if at > len(path):
                path.append([0, bound])
            return path[at - 1][0]

        outcomes.add(outcome(program, choose))
        while path and path[-1][0] + 1 == path[-1][1]:
            path.pop()
        if not path:
            return outcomes
        path[-1][0] += 1


def outcome(program: Program, choose: Any) -> str:
    loop = Stepped(choose)
    loop.set_exception_handler(lambda loop, context: None)
    asyncio._set_running_loop(loop)
    try:
        log: list[Any] = []
        main, inputs = program(log)
        kept = loop.create_task(main())
        while loop._ready:  # a node is at rest before anything comes
            loop._run_once()
        loop.coming = list(inputs)
        while loop.pending():
            loop._run_once()
        said = repr(log)
        loop._choose = lambda bound: 0
        for task in {*asyncio.all_tasks(loop), kept}:
            task.cancel()
        while loop._ready:
            loop._run_once()
        return said
    finally:
        asyncio._set_running_loop(None)
        loop.close()


def target(program: Program) -> Target:
    async def start(host: Host) -> None:
        log: list[Any] = []
        main, inputs = program(log)
        host.state = SimpleNamespace(log=log, inputs=inputs)
        await main()

    def do(host: Host, args: Any) -> Any:
        return host.state.inputs[args["nth"]]()

    def make(config: Any) -> AsyncioWorld:
        seen = Service(start, lambda state: repr(state.log))
        return AsyncioWorld({"n": seen}, inputs={"do": do}, timers="bounded(1000)")

    return Target("small", "", make, lambda config: (), lambda config: Profile())


def explored(
    program: Program, count: int, interruptions: int | None, seed: int = 0, **options: Any
) -> tuple[set[str], Any]:
    subject = Subject(target(program), {})
    seen: set[str] = set()

    def leaf(space: Space) -> None:
        seen.add(space.world.observe().state(0))

    externals = number([ext(Kind.INJECT, "n", label="do", args={"nth": i}) for i in range(count)])
    try:
        result = explore(
            subject,
            Inputs(externals),
            algorithm="source",
            keep=0,
            on_leaf=leaf,
            seed=seed,
            bounds=Bounds(interruptions=interruptions),
            verify=False,
            **options,
        )
    finally:
        subject.world.close()
    return seen, result


@pytest.mark.slow_after(2)
@pytest.mark.parametrize("name", one_in(2, PROGRAMS))
def test_every_outcome_of_every_turn(name: str) -> None:
    program = PROGRAMS[name]
    count = len(program([])[1])
    seen, result = explored(program, count, ENOUGH)
    assert result.complete
    assert seen == every_outcome(program)


@pytest.mark.slow
def test_an_exploration_by_turns_goes_on_where_it_stopped() -> None:
    program = PROGRAMS["first_of_two"]
    expected, whole = explored(program, 2, 2)
    seen, resume, runs, pieces = set[str](), None, 0, 0
    while pieces == 0 or resume is not None:
        runs += 3
        pieces += 1
        more, result = explored(program, 2, 2, max_executions=runs, resume=resume)
        seen |= more
        resume = result.resume and json.loads(json.dumps(result.resume))
    assert pieces > 2
    assert seen == expected
    assert (result.executions, result.complete, result.limit, result.notes, result.seeds) == (
        whole.executions,
        whole.complete,
        whole.limit,
        whole.notes,
        whole.seeds,
    )


def test_without_a_bound_one_event_runs_a_node_to_rest() -> None:
    seen, result = explored(PROGRAMS["first_of_two"], 2, None)
    assert seen == {"[(1, 1)]"}
    assert result.complete
    assert result.given == "one event per turn"


def taken_first(log: list[Any]) -> Any:
    """Two tasks may be in one set: which of them comes out first?"""
    events = [asyncio.Event(), asyncio.Event()]

    async def wait(n: int) -> int:
        await events[n].wait()
        return n

    async def main() -> None:
        tasks = [asyncio.create_task(wait(n)) for n in (0, 1)]
        done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        log.append((len(done), done.pop().result()))

    return main, [events[0].set, events[1].set]


@pytest.mark.slow_after(1)
@pytest.mark.parametrize("seed", range(8))
def test_two_tasks_leave_a_set_in_both_orders(seed: int) -> None:
    seen, result = explored(taken_first, 2, 1, seed)
    assert seen == {"[(1, 0)]", "[(1, 1)]", "[(2, 0)]", "[(2, 1)]"}
    assert result.given.startswith("sets of tasks in two orders")


def connecting(log: list[Any]) -> Any:
    """A connection is made, and its task may be cancelled."""
    tasks: list[asyncio.Task[Any]] = []

    async def main() -> None:
        await asyncio.start_server(lambda reader, writer: None, "0.0.0.0", 80)

    async def connect() -> None:
        await asyncio.open_connection("localhost", 80)

    def begin() -> None:
        tasks.append(asyncio.create_task(noted(log, "connect", connect())))

    return main, [begin, lambda: [task.cancel() for task in tasks]]


@pytest.mark.slow
def test_a_cancellation_reaches_a_task_that_connects() -> None:
    cancelled = "[('connect', 'cancelled')]"
    assert cancelled not in explored(connecting, 2, None)[0]
    seen = explored(connecting, 2, 1)[0]
    assert seen == {cancelled, "[('connect', None)]", "[]"}  # empty: before it began


@pytest.mark.slow
def test_a_bound_on_interruptions_says_what_it_held_back() -> None:
    program = PROGRAMS["polling"]
    counts = {n: len(explored(program, 3, n)[0]) for n in (0, 1, 2)}
    assert counts == {0: 3, 1: 7, 2: 10}
    assert explored(program, 3, 1)[1].limit == "interruptions"


LOST = StateInvariant("NoneLost", "what came is seen", lambda view: lost(view.state(0)))


def lost(seen: str) -> Detail | None:
    return Detail(("n",), seen) if "(2, 0)" in seen else None


def test_a_hunt_draws_interruptions_and_they_replay() -> None:
    one = replace(target(PROGRAMS["first_of_two"]), invariants=lambda config: (LOST,))
    inputs = tuple(ext(Kind.INJECT, "n", label="do", args={"nth": nth}) for nth in (0, 1))
    subject = Subject(one, {})
    try:
        plan = FuzzPlan(Profile(prefix=number(inputs)), "random")
        found = [n for n in range(20) if one_run(subject, plan, n).violation]
        assert found
        trace = record_run(subject, plan, found[0])  # also replays it
        small = minimize(subject, trace).trace
        assert [entry.id.split("#")[0] for entry in small] == [
            "ext:interrupt(n)",
            "ext:do(n)",
            "ext:do(n)",
        ]
        calm = replace(plan, profile=replace(plan.profile, interruptions=0))
        assert not any(one_run(subject, calm, n).violation for n in range(20))
    finally:
        subject.world.close()


def test_an_exploration_by_turns_gives_a_schedule_of_whole_events() -> None:
    one = replace(target(PROGRAMS["first_of_two"]), invariants=lambda config: (LOST,))
    inputs = tuple(ext(Kind.INJECT, "n", label="do", args={"nth": nth}) for nth in (0, 1))
    subject = Subject(one, {})
    try:
        result = explore(subject, Inputs(number(inputs)), bounds=Bounds(interruptions=2))
        trace = record(subject, result.violations[0][1], 0, strategy="explore")
        assert trace.violation is not None
        assert [entry.id for entry in trace] == ["ext:interrupt(n)#1", "ext:do(n)#1", "ext:do(n)#2"]
    finally:
        subject.world.close()


@pytest.mark.slow
def test_a_hunt_interrupts_no_node_that_is_down() -> None:
    """What was on its way to a node when it crashed still reaches the machine."""

    async def talk(reader: Any, writer: asyncio.StreamWriter) -> None:
        for _ in range(3):
            writer.write(b"x")
            await asyncio.sleep(1)

    async def server(host: Host) -> None:
        await asyncio.start_server(talk, "0.0.0.0", 80)

    async def client(host: Host) -> None:
        _, host.state = await asyncio.open_connection("server", 80)
        host.state.write(b"x")

    def make(config: Any) -> AsyncioWorld:
        return AsyncioWorld({"server": Service(server), "a": Service(client)}, timers="free")

    crashes = number([ext(Kind.CRASH, "a"), ext(Kind.RESTART, "a")] * 3)
    one = Target("down", "", make, lambda config: (), lambda config: Profile(prefix=crashes))
    subject = Subject(one, {})
    try:
        plan = FuzzPlan(one.profile({}), "random", steps=40)
        assert not any(one_run(subject, plan, n).violation for n in range(40))
    finally:
        subject.world.close()


def test_a_client_knows_no_more_than_an_interrupted_server_shows() -> None:
    async def server(host: Host) -> None:
        host.state = kept = list[bytes]()

        async def serve(reader: Any, writer: Any) -> None:
            kept.append(await reader.readline())
            writer.write(b"kept\n")
            await asyncio.sleep(0)

        await asyncio.start_server(serve, "0.0.0.0", 80)

    async def client(host: Host) -> None:
        host.state = told = list[bytes]()
        reader, writer = await asyncio.open_connection("server", 80)
        writer.write(b"x\n")
        told.append(await reader.readline())

    busy_turns = 2, 3  # asyncio adds a callback to the handler's task, which takes the second.
    world = AsyncioWorld({"server": Service(server, tuple), "client": Service(client)})
    try:
        for turns in range(1, 6):
            world.reset(0)
            do(world, ext(Kind.INJECT, "server", label="interrupt", args={"turns": turns}))
            view = world.observe()
            assert view.state(0) == ()
            while not view.state(1):
                take(world, enabled(world)[0])
            assert view.state(0) == (b"x\n",)
            assert ("server!next turn" in enabled(world)) == (turns in busy_turns)
    finally:
        world.close()


def test_a_service_shows_nothing_while_its_start_is_interrupted() -> None:
    async def main(host: Host) -> str:
        await asyncio.sleep(0)
        return "ready"

    world = AsyncioWorld({"a": Service(main, lambda state: {"is": state})})
    try:
        world.by_turns((5,))
        do(world, ext(Kind.CRASH, "a"), ext(Kind.RESTART, "a"))
        view = world.observe()
        assert (bool(view["a"]), enabled(world)) == (False, ["a!next turn"])
        while events := world.enabled():
            world.take(events[0])
        assert view["a"]["is"] == "ready"
    finally:
        world.close()
