"""Carry out a plain script, by giving its roles to the nodes that have them at each moment."""

from __future__ import annotations

from collections.abc import Generator, Iterator, Mapping, Sequence
from itertools import islice
from math import inf
from typing import TypeVar

from demi.core.events import Event, External
from demi.core.world import now_of
from demi.faults import kinds
from demi.faults.arguments import make_slow_disk
from demi.faults.recognize import kind_of
from demi.fuzzer.clusters.cluster_run import LAST_EPISODE_AT, ClusterRun
from demi.fuzzer.clusters.plain_scripts import (
    Blow,
    FullRestart,
    InterruptedAction,
    LoneAction,
    Part,
    RollingRestart,
    StaleMajority,
    Timing,
)
from demi.machine.synced import WRITE_BACK_SECONDS
from demi.scheduler.strategies.long_faults import LONG_SECONDS, LongFault
from demi.scheduler.strategies.roles import RecentTraffic, rank_by_traffic

SETTLING_SECONDS = 2.0
"""So long after a long fault, the clients have seen what it has done."""
AGED_SECONDS = WRITE_BACK_SECONDS + 8.0
"""The age of a cluster at which its set-up has reached the disk, and the latest writes have not."""
DOWN_SECONDS = 0.0, 3.0
"""How long a server is away in a rolling restart."""
ELECTION_SECONDS = 8.0
"""The time that servers get to start and to choose a leader, before they work. It is a guess."""
INPUT_GAP_SECONDS = 0.2, 2.0
"""The time between two of the target's own inputs."""
NEAR_STEPS = 2, 32
"""How many steps a server takes from an action to the fault after it, or from its repair to the action.
Receiving a request takes two."""
MAX_SYNCS = 12
"""An action is interrupted during each of its server's first so many syncs."""

_Item = TypeVar("_Item")


class ScriptRun:
    """The rest of one run's script.

    Attributes:
        traffic: Must be given each event of the run.
    """

    def __init__(
        self, run: ClusterRun, parts: list[Part], faults: Mapping[str, Sequence[LongFault]]
    ) -> None:
        self._run, self._draws, self.parts, self._faults = run, run.draws, parts, faults
        clients = run.profile.steady_clients
        self._servers = [name for name, own in faults.items() if own]
        self._least_seconds = clients.least_fault_seconds if clients else 0.0
        self._spares = clients.spares if clients else ()
        self.traffic = RecentTraffic(run.world, self._servers)
        # A step limit that nobody has chosen gives way to the script.
        self._limit = inf if run.profile.has_default_steps else run.profile.steps
        self._input_due = 0.0

    def follow(self) -> Iterator[Event]:
        """Yield the parts one after the other, each with its recovery."""
        while self.parts and self._has_room():
            match self.parts[0]:
                case Blow() as blow:
                    yield from self._strike(blow)
                case LoneAction(action):
                    yield from self._administer(action, self._choose_node(self._toss()))
                case InterruptedAction(action):
                    yield from self._interrupt(action)
                case RollingRestart(kind):
                    yield from self._restart_each(kind)
                case FullRestart(kind):
                    yield from self._restart_all(kind)
                case StaleMajority(stop, loss):
                    yield from self._leave_to_stale_majority(stop, loss)
            yield from self._work(SETTLING_SECONDS)
            del self.parts[0]
            yield from self._run.recover()
        self.parts.clear()

    def _strike(self, blow: Blow) -> Iterator[Event]:
        node = self._choose_node(blow.hits_busiest)
        fault = self._faults[node][blow.fault % len(self._faults[node])]
        yield from self._age_before(fault)
        if blow.timing is Timing.JUST_BEFORE:
            server = node if self._toss() else self._busiest()
            yield from self._administer(blow.action, server)
            yield from self._take_some_steps(server)
        seconds = max(self._draw(*LONG_SECONDS), self._least_seconds)
        repairs = yield from self._begin_all([fault])
        yield from self._work(seconds, repairs)
        # It comes late, when the others have a leader again and the node lacks something.
        if blow.timing is Timing.DURING:
            yield from self._administer(blow.action, self._busiest(but=node))
            yield from self._work(self._draw(0.0, SETTLING_SECONDS), repairs)
        other = self._busiest(but=node)
        yield from self._repair(repairs)
        if blow.timing is Timing.WHILE_CATCHING_UP:
            yield from self._take_some_steps(node)
            yield from self._administer(blow.action, node if self._toss() else other)

    def _interrupt(self, action: str) -> Iterator[Event]:
        run, slowed = self._run, self._list_faults(kinds.SLOW_DISK.name)
        crashes = {fault.begin[0].nodes: fault for fault in self._list_faults(kinds.CRASH.name)}
        # The order is random, since an action such as a change of members works only once.
        counts = self._shuffle(range(MAX_SYNCS))
        while counts and self._has_room():
            quick_syncs, node = counts.pop(), self._choose_node(self._toss())
            crash = crashes.get((node,))
            if crash is None or not any(node in fault.begin[0].nodes for fault in slowed):
                continue
            yield from run.take(make_slow_disk(node, quick_syncs))
            yield from self._administer(action, node)
            if not (yield from run.await_sync(LAST_EPISODE_AT * self._limit)):
                counts = [count for count in counts if count < quick_syncs]
            repairs = yield from self._begin_all([crash])
            yield from self._repair(repairs or [kinds.FAST_DISK.at(node)])
            yield from self._work(SETTLING_SECONDS)
            yield from run.recover()

    def _restart_each(self, kind: str) -> Iterator[Event]:
        for fault in self._list_faults(kind):
            if self._has_room():
                repairs = yield from self._begin_all([fault])
                yield from self._work(self._draw(*DOWN_SECONDS), repairs)
                yield from self._repair(repairs)
                yield from self._run.recover()

    def _restart_all(self, kind: str) -> Iterator[Event]:
        faults = self._list_faults(kind)
        yield from self._age_before(faults[0])
        stops = {event.stem: event for fault in faults for event in fault.begin}
        restarts = {event.nodes[0]: event for fault in faults for event in fault.repair}
        order = self._shuffle([*restarts])
        events = [*stops.values(), *(restarts[node] for node in order)]
        repairs = yield from self._run.begin_action(events, self._limit)
        for repair in repairs:
            yield from self._run.await_shutdown(repair)
        members = [node for node in order if node not in self._spares]
        late = members[len(members) - max(1, (len(members) - 1) // 2) :]
        yield from self._repair([repair for repair in repairs if repair.nodes[0] not in late])
        yield from self._work(self._draw(*LONG_SECONDS), repairs)
        yield from self._repair([repair for repair in repairs if repair.nodes[0] in late])

    def _leave_to_stale_majority(self, stop: str, loss: str) -> Iterator[Event]:
        losses = [one for one in self._list_faults(loss) if self._is_member(one.begin[0].nodes[0])]
        if not losses:
            return
        stops = {one.begin[0].nodes[0]: one for one in self._list_faults(stop)}
        del stops[losses[0].begin[0].nodes[0]]
        others = [fault for node, fault in stops.items() if self._is_member(node)]
        minority = len(others) // 2
        yield from self._age_before(losses[0])
        returning = yield from self._begin_all(others[:minority])
        yield from self._work(self._draw(*LONG_SECONDS), returning)
        returning += yield from self._begin_all(losses[:1])
        late = yield from self._begin_all(others[minority:])
        for repair in late:
            yield from self._run.await_shutdown(repair)
        yield from self._repair(returning)
        yield from self._work(ELECTION_SECONDS + self._draw(*LONG_SECONDS), late)
        yield from self._repair(late)

    # ---- single steps

    def _begin_all(self, faults: Sequence[LongFault]) -> Generator[Event, None, list[External]]:
        """Yield the events that begin some faults, and return those that will repair them."""
        repairs: list[External] = []
        for fault in faults:
            repairs += yield from self._run.begin_action([*fault.begin, *fault.repair], self._limit)
        return repairs

    def _administer(self, action: str, node: str) -> Iterator[Event]:
        yield from self._run.begin_action(self._run.episodes.aim_action(action, node), self._limit)

    def _repair(self, repairs: Sequence[External]) -> Iterator[Event]:
        for repair in repairs:
            yield from self._run.take(repair)

    def _work(self, seconds: float, repairs: Sequence[External] = ()) -> Iterator[Event]:
        """Yield the default schedule's events for so many seconds, and now and then an input."""
        run, end = self._run, self._run.now() + seconds
        # Before the step limit everything is repaired, because a hang is only judged without faults.
        while run.now() < end and run.session.steps + 2 * len(repairs) + 8 < self._limit:
            if run.episodes.inputs and run.now() >= self._input_due:
                self._input_due = run.now() + self._draw(*INPUT_GAP_SECONDS)
                request = run.episodes.draw_input(self._choose_node(self._toss()))
                yield from run.begin_action(request, self._limit)
            elif (event := run.next_in_order()) is not None:
                yield event
            else:
                return

    def _take_some_steps(self, server: str) -> Iterator[Event]:
        """Yield events until a server has taken some steps, and mostly few."""
        least, most = NEAR_STEPS
        left = int(least * (most / least) ** self._draws.unit())
        for event in self._run.work(SETTLING_SECONDS):
            yield event
            left -= self._run.world.names[event[1]] == server
            if not left:
                return

    def _age_before(self, fault: LongFault) -> Iterator[Event]:
        """Before a power loss, yield events until `AGED_SECONDS`, but no more than a run's usual steps.

        A young cluster loses its set-up, and that outage hides lost writes. Episodes cover it.
        """
        run = self._run
        if kind_of(fault.begin[0]) is kinds.POWER_LOSS and run.profile.has_default_steps:
            for event in islice(iter(run.next_in_order, None), run.profile.steps):
                if now_of(run.world) >= AGED_SECONDS:
                    return
                yield event

    # ---- choices

    def _has_room(self) -> bool:
        return self._run.session.steps < LAST_EPISODE_AT * self._limit

    def _busiest(self, but: str = "") -> str:
        ranked = *rank_by_traffic(self.traffic.count()), *self._servers
        return next((name for name in ranked if name != but), but)

    def _choose_node(self, is_busiest: bool) -> str:
        """Return the busiest server, or any other one but a spare that takes no part."""
        busiest = self._busiest()
        others = [name for name in self._servers if name != busiest and self._is_member(name)]
        return self._draws.choice(others) if others and not is_busiest else busiest

    def _is_member(self, server: str) -> bool:
        """Return False for a spare that takes no part."""
        return server not in self._spares or server in rank_by_traffic(self.traffic.count())

    def _list_faults(self, kind: str) -> list[LongFault]:
        """Return each server's fault of a kind, in a random order."""
        order = self._shuffle(self._servers)
        return [fault for node in order for fault in self._faults[node] if fault.kind == kind]

    def _shuffle(self, items: Sequence[_Item]) -> list[_Item]:
        return sorted(items, key=lambda _: self._draws.unit())

    def _toss(self) -> bool:
        return bool(self._draws.below(2))

    def _draw(self, least: float, most: float) -> float:
        return least + self._draws.unit() * (most - least)
