"""Carry out a plain script, by giving its roles to the nodes that have them at each moment."""

from __future__ import annotations

from collections.abc import Sequence
from math import inf

from demi.core.clusters.checks import limit_of
from demi.core.events import External
from demi.core.target import DEFAULT_HANG_SECONDS
from demi.faults import kinds
from demi.faults.recognize import kind_of
from demi.fuzzer.clusters.cluster_run import LAST_EPISODE_AT, ClusterRun
from demi.fuzzer.clusters.plain_scripts import (
    Faults,
    FullRestart,
    LoneAction,
    NextUpgrade,
    Part,
    RollingRestart,
    ScriptedFault,
    StaleMajority,
    Timing,
)
from demi.fuzzer.deck import deal
from demi.machine.synced import WRITE_BACK_SECONDS
from demi.scheduler.clusters.instructions import (
    ONE_STEP,
    Inject,
    Instructions,
    Proceed,
)
from demi.scheduler.strategies.long_faults import LONG_SECONDS, LongFault

SETTLING_SECONDS = 2.0
"""So long after a long fault, the clients have seen what it has done."""
AGED_SECONDS = WRITE_BACK_SECONDS + 8.0
"""The age of a cluster at which its set-up has reached the disk, and the latest writes have not."""
USED_SERVER_WEIGHTS = {True: 1, False: 1}
"""The shares of the runs that isolate the server that clients use, and of the others."""
_CUTS = kinds.CUT, kinds.SILENT_CUT
DOWN_SECONDS = 0.0, 3.0
"""How long a server is away in a rolling restart."""
ELECTION_SECONDS = 8.0
"""The time that servers get to start and to choose a leader, before they work. It is a guess."""
INPUT_GAP_SECONDS = 0.2, 2.0
"""The time between two of the target's own inputs."""
NEAR_STEPS = 2, 32
"""How many steps a server takes from an action to the fault after it, or from its repair to the action.
Receiving a request takes two."""


def _is_isolation(fault: LongFault) -> bool:
    return len(fault.begin) > 1 and all(kind_of(event) in _CUTS for event in fault.begin)


def _victim_of(fault: LongFault) -> str:
    """Return the node that a fault of a single server hits."""
    return fault.begin[0].nodes[0]


class ScriptRun:
    """The rest of one run's script."""

    def __init__(self, run: ClusterRun, parts: Sequence[Part], faults: Faults) -> None:
        self._run = run
        self._draws = run.draws
        self._parts = [*parts]
        self._faults = faults
        clients = run.profile.steady_clients
        self._servers = [name for name, own in faults.items() if own] or [*run.episodes.servers]
        self._least_seconds = clients.least_fault_seconds if clients else 0.0
        self._spares = clients.spares if clients else ()
        # A step limit that nobody has chosen gives way to the script.
        self._limit = inf if run.profile.has_default_steps else run.profile.steps
        self._input_due = 0.0
        self._isolates_used, _ = deal("used server", USED_SERVER_WEIGHTS, run.session.seed)

    def follow(self) -> Instructions[None]:
        """Yield the parts one after the other, each with its recovery."""
        self._add_isolation_of_used_server()
        while self._parts and self._has_room():
            yield from self._run.overrun(self._follow_part(self._parts.pop(0)))
            self._add_isolation_of_used_server()

    def _follow_part(self, part: Part) -> Instructions[None]:
        match part:
            case ScriptedFault():
                yield from self._run_scripted_fault(part)
            case LoneAction(action):
                yield from self._begin_admin_action(action, self._choose_node(self._draw_bool()))
            case RollingRestart(kind):
                yield from self._restart_each(kind)
            case NextUpgrade(change):
                yield from self._upgrade_next(change)
            case FullRestart(kind):
                yield from self._restart_all(kind)
            case StaleMajority(stop, loss):
                yield from self._leave_to_stale_majority(stop, loss)
        yield from self._work(SETTLING_SECONDS)
        yield from self._run.recover()

    def _add_isolation_of_used_server(self) -> None:
        """In some runs, cut the server that clients use off from its peers, as soon as it is known.

        Clients that find their own way stay with it, so it may accept writes that the others never get.
        """
        used = self._run.executor.recorder.tracker.used
        for position, fault in enumerate(self._faults.get(used, ()) if self._isolates_used else ()):
            if _is_isolation(fault):
                self._parts.insert(0, ScriptedFault(position, hits_leader=True))
                self._isolates_used = False
                return

    def _run_scripted_fault(self, scripted: ScriptedFault) -> Instructions[None]:
        node = self._choose_node(scripted.hits_leader)
        fault = self._faults[node][scripted.fault % len(self._faults[node])]
        yield from self._age_before(fault)
        if scripted.timing is Timing.JUST_BEFORE:
            server = node if self._draw_bool() else self._leader()
            yield from self._begin_admin_action(scripted.action, server)
            yield from self._take_some_steps(server)
        seconds = max(self._draw(*LONG_SECONDS), self._least_seconds)
        is_used = node == self._run.executor.recorder.tracker.used
        repairs = yield from self._begin_all([fault])
        yield from self._work(seconds, repairs)
        # A fault of a single link or of the disk leaves a server in its role, so no traffic would move.
        is_stop = len(fault.begin) == 1 and (
            fault.stops_node or kind_of(fault.begin[0]) in (kinds.PAUSE, kinds.FREEZE)
        )
        if is_used and (is_stop or _is_isolation(fault)):
            yield from self._await_moved_traffic(node, repairs)
        # It comes late, when the others have a leader again and the node lacks something.
        if scripted.timing is Timing.DURING:
            yield from self._begin_admin_action(scripted.action, self._leader(but=node))
            yield from self._work(self._draw(0.0, SETTLING_SECONDS), repairs)
        other = self._leader(but=node)
        yield from self._repair(repairs)
        if scripted.timing is Timing.WHILE_CATCHING_UP:
            yield from self._take_some_steps(node)
            yield from self._begin_admin_action(
                scripted.action, node if self._draw_bool() else other
            )

    def _await_moved_traffic(self, node: str, repairs: Sequence[External]) -> Instructions[None]:
        """Hold a fault of the used server until the clients use another, or a recovery would be overdue."""
        run = self._run
        tracker = self._run.executor.recorder.tracker
        end = run.now() + max(DEFAULT_HANG_SECONDS, limit_of(run.session.invariants))
        while tracker.used in (node, "") and (began := run.now()) < end:
            yield from self._work(SETTLING_SECONDS, repairs)
            if run.now() < began + SETTLING_SECONDS:  # No step is left, or nothing can happen.
                return

    def _restart_each(self, kind: str) -> Instructions[None]:
        for fault in self._list_faults(kind):
            if self._has_room():
                repairs = yield from self._begin_all([fault])
                yield from self._work(self._draw(*DOWN_SECONDS), repairs)
                yield from self._repair(repairs)
                yield from self._run.recover()

    def _upgrade_next(self, kind: kinds.FaultKind) -> Instructions[None]:
        run = self._run
        node = self._draws.choice(sorted(run.episodes.command_changes[kind]))
        repairs = yield from run.begin_action([kind.at(node), kinds.RESTART.at(node)], self._limit)
        yield from self._work(self._draw(*DOWN_SECONDS), repairs)
        yield from self._repair(repairs)
        yield from run.recover()
        yield from self._work(self._draw(*LONG_SECONDS))

    def _restart_all(self, kind: str) -> Instructions[None]:
        faults = self._list_faults(kind)
        yield from self._age_before(faults[0])
        stops = {event.stem: event for fault in faults for event in fault.begin}
        restarts = {event.nodes[0]: event for fault in faults for event in fault.repair}
        order = self._draws.shuffled([*restarts])
        events = [*stops.values(), *(restarts[node] for node in order)]
        repairs = yield from self._run.begin_action(events, self._limit)
        for repair in repairs:
            yield from self._run.await_shutdown(repair)
        members = [node for node in order if node not in self._spares]
        late = members[len(members) - max(1, (len(members) - 1) // 2) :]
        yield from self._repair([repair for repair in repairs if repair.nodes[0] not in late])
        yield from self._work(self._draw(*LONG_SECONDS), repairs)
        yield from self._repair([repair for repair in repairs if repair.nodes[0] in late])

    def _leave_to_stale_majority(self, stop: str, loss: str) -> Instructions[None]:
        losses = [one for one in self._list_faults(loss) if self._is_member(_victim_of(one))]
        if not losses:
            return
        stops = {_victim_of(one): one for one in self._list_faults(stop)}
        del stops[_victim_of(losses[0])]
        others = [fault for node, fault in stops.items() if self._is_member(node)]
        minority = len(others) // 2
        yield from self._age_before(losses[0])
        returning = yield from self._begin_all(others[:minority])
        yield from self._work(self._draw(*LONG_SECONDS), returning)
        loss_repairs = yield from self._begin_all(losses[:1])
        late = yield from self._begin_all(others[minority:])
        for repair in late:
            yield from self._run.await_shutdown(repair)
        yield from self._repair([*returning, *loss_repairs])
        yield from self._work(ELECTION_SECONDS + self._draw(*LONG_SECONDS), late)
        yield from self._repair(late)

    # ---- single steps

    def _begin_all(self, faults: Sequence[LongFault]) -> Instructions[list[External]]:
        """Begin some faults, and return the events that will repair them."""
        repairs: list[External] = []
        for fault in faults:
            own = yield from self._run.begin_action([*fault.begin, *fault.repair], self._limit)
            repairs += own
        return repairs

    def _begin_admin_action(self, action: str, node: str) -> Instructions[None]:
        yield from self._run.begin_action(self._run.episodes.aim_action(action, node), self._limit)

    def _repair(self, repairs: Sequence[External]) -> Instructions[None]:
        for repair in repairs:
            yield Inject(repair)

    def _work(self, seconds: float, repairs: Sequence[External] = ()) -> Instructions[None]:
        """Go on for so many seconds, with an input now and then."""
        run = self._run
        end = self._run.now() + seconds
        # Before the step limit everything is repaired, because a hang is only judged without faults.
        while run.now() < end and run.session.steps + 2 * len(repairs) + 8 < self._limit:
            if run.episodes.inputs and run.now() >= self._input_due:
                self._input_due = run.now() + self._draw(*INPUT_GAP_SECONDS)
                request = run.episodes.draw_input(self._choose_node(self._draw_bool()))
                yield from run.begin_action(request, self._limit)
            elif not (yield ONE_STEP):
                return

    def _take_some_steps(self, server: str) -> Instructions[None]:
        """Go on until a server has taken some steps, and mostly few."""
        least, most = NEAR_STEPS
        left = int(least * (most / least) ** self._draws.unit())
        run = self._run
        node = self._run.world.names.index(server)
        end = run.now() + SETTLING_SECONDS
        for _ in range(left):
            yield from run.work(end - run.now(), lambda: run.executor.last_step.event[1] == node)

    def _age_before(self, fault: LongFault) -> Instructions[None]:
        """Before a power loss, go on until `AGED_SECONDS`, but no more than a run's usual steps.

        A young cluster loses its set-up, and that outage hides lost writes. Episodes cover it.
        """
        run = self._run
        if kind_of(fault.begin[0]) is kinds.POWER_LOSS and run.profile.has_default_steps:
            last_step = run.session.steps + run.profile.steps
            yield Proceed(
                AGED_SECONDS - run.executor.seconds, lambda: run.session.steps >= last_step
            )

    # ---- choices

    def _has_room(self) -> bool:
        return self._run.session.steps < LAST_EPISODE_AT * self._limit

    def _leader(self, but: str = "") -> str:
        ranked = *self._run.rank(self._servers), *self._servers
        return next((name for name in ranked if name != but), but)

    def _choose_node(self, is_leader: bool) -> str:
        """Return the leader, or any other one but a spare that takes no part."""
        leader = self._leader()
        others = [name for name in self._servers if name != leader and self._is_member(name)]
        return self._draws.choice(others) if others and not is_leader else leader

    def _is_member(self, server: str) -> bool:
        """Return False for a spare that takes no part."""
        return server not in self._spares or server in self._run.rank(self._servers)

    def _list_faults(self, kind: str) -> list[LongFault]:
        """Return each server's fault of a kind, in a random order."""
        order = self._draws.shuffled(self._servers)
        return [fault for node in order for fault in self._faults[node] if fault.kind == kind]

    def _draw_bool(self) -> bool:
        return bool(self._draws.below(2))

    def _draw(self, least: float, most: float) -> float:
        return least + self._draws.unit() * (most - least)
