"""Keep a minority of the servers away, and hand the data on through one server at a time.

In each *leg*, the servers that are present take writes. Then all but one of them, the *carrier*, go away, and
those that were away return. The new majority has the latest data only through the carrier, so its reads test
that server's own copy. They come before any write, which might conceal what a takeover has left undone.

A cluster whose servers do not take over from each other, such as a primary with backups, ends its legs with
restarts instead.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from demi.core.clusters.checks import list_workload_checks
from demi.core.events import External
from demi.faults import kinds
from demi.faults.clusters.load import CHECK, REMOVE, WRITE, quiet_clients
from demi.faults.clusters.points import MAX_SECONDS, is_under_way
from demi.fuzzer.clusters.chain_faults import ChainFaults, DeclaredFaults
from demi.fuzzer.clusters.chain_styles import Isolation
from demi.fuzzer.clusters.chains import (
    STANDSTILL_TIMEOUTS,
    STRANDED_WRITES,
    list_members,
    list_served_writes,
)
from demi.fuzzer.clusters.cluster_run import ClusterRun
from demi.fuzzer.clusters.failover import NO_LEADER, ProbeResult
from demi.fuzzer.clusters.relays.caller import Caller
from demi.history.workloads.own_load import SECONDS_PER_MISSED_WRITE
from demi.machine.tcp import WITHOUT_DATA
from demi.scheduler.clusters.instructions import Inject, Instructions, Proceed, Renew

QUIET_SECONDS = 3600.0
"""The steady clients are quiet for the whole relay, since their writes would even out the servers' copies."""
ASSUMED_FAILOVER_SECONDS = 1.0
"""It paces the requests to a cluster in which the probe has seen no takeover."""
PATIENT_FAILOVERS = 8
"""Service that no promise covers is awaited for so many failover times, beside the clients' timeouts."""
REQUESTS_SHARE, STEADY_SHARE = 0.5, 0.25
"""Once requested writes have failed for the first of these shares of a standstill's limit, the steady clients
try for the second. That is late enough for most elections, and ends before the cluster is blamed."""
ANSWER_SECONDS = 0.2
"""A write that is under way gets so long to reach the disks, and to be acknowledged if it can be."""
REREAD_PAUSES = 0.5, 1.5, 4.0
"""A server that lacks data is read again after each of these, since it may be catching up."""
MAX_TRANSFER_CUTS = 3
"""Messages that are no transfer may also come several at a time, so one cut could miss it. It is a guess."""
TRANSFER_FAILOVERS = 3
"""A transfer is awaited for so many failover times, since an election and a retry may come first."""
QUEUED_WRITES = 3
"""The first of them waits for the disk, and the others wait together behind it."""


class Course(NamedTuple):
    """What a cluster allows.

    Attributes:
        can_hand_on: Whether a majority goes on without any one server.
        has_leader: Whether it does so by replacing a leader, and so has to.
    """

    declared: DeclaredFaults
    failover_seconds: float
    can_hand_on: bool
    has_leader: bool

    @classmethod
    def from_probe(cls, declared: DeclaredFaults, probe: ProbeResult) -> Course:
        if (failover := probe.failover) is not None:
            return cls(declared, failover.seconds, True, failover.has_leader)
        return cls(declared, ASSUMED_FAILOVER_SECONDS, probe.obstacle == NO_LEADER, False)


class Legs:
    """Who is away, and who carries the data.

    Attributes:
        present: The servers that are not away, with the carrier first.
        missed_writes: How many writes those that are away would have to fetch one by one.
        loses_power: Whether the restart of a carrier follows a power loss, if that can take anything.
        stops_orderly: Whether it follows an orderly stop instead.
        cuts_transfers: Whether the return of a server is disturbed by broken connections.
        has_removed: Whether a request to remove values has succeeded.
    """

    def __init__(self, run: ClusterRun, course: Course) -> None:
        assert run.profile.steady_clients is not None
        self.run = run
        self.course = course
        self.caller = Caller(run, course.failover_seconds)
        self._clients = run.profile.steady_clients
        members = list_members(run)
        self.present = [*dict.fromkeys([*run.rank(members), *members])]
        self.away: list[str] = []
        self.can_hand_on = course.can_hand_on and len(members) > 2
        self.missed_writes = 0
        self.loses_power = False
        self.stops_orderly = False
        self.cuts_transfers = False
        self.can_remove = self._clients.can_remove
        self.has_removed = False
        self._faults = ChainFaults(run, course.declared, loses_power=False)
        self._is_cut_off = False

    @property
    def carrier(self) -> str:
        return self.present[0]

    def choose_carrier(self, server: str) -> None:
        self.present.sort(key=lambda one: one != server)

    def let_carrier_leave(self) -> None:
        """Make the next present server the carrier. The former one goes away when the leg ends."""
        self.present.append(self.present.pop(0))

    def can_restart(self, server: str) -> bool:
        return self.course.declared.find(kinds.CRASH, server) is not None

    # ---- the beginning and the end

    def begin(self, *, sends_away: bool = True) -> Instructions[bool]:
        """Send the last servers away if the others then take a write. Return whether any write succeeds."""
        yield Inject(quiet_clients(QUIET_SECONDS))
        # A server without a client may be a coordinator, and the only one with a client is needed.
        endpoints = self._clients.endpoints
        order = sorted(self.present[1:], key=lambda one: (one in endpoints) == (len(endpoints) > 1))
        count = max(1, len(order) // 2)
        if sends_away and order:
            yield from self._send_away(order[-count:], prefers_cuts=False)
        if (yield from self.serve(WRITE)):
            return True
        if not self.away or self.has_failed():
            return False
        self.can_hand_on = False
        yield from self.gather()
        return (yield from self.serve(WRITE))

    def finish(self) -> Instructions[None]:
        """Let all servers return, and the steady clients go on."""
        yield from self.gather()
        if not self.has_failed() and not self.sees_loss():
            yield from self.serve(WRITE)
        yield Renew()  # Renewed now, the clients read the relay's many keys only once.
        yield Inject(quiet_clients(0))

    def gather(self) -> Instructions[None]:
        yield from self._faults.repair()
        self.present += self.away
        self.away = []

    def _send_away(self, servers: Sequence[str], *, prefers_cuts: bool) -> Instructions[None]:
        declared = self.course.declared
        others = [one for one in (*self.present, *self.away) if one not in servers]
        ways = declared.list_isolations(servers, others)
        # Messages that merely wait would bring the writes to those servers after all.
        cuts = ways.get(Isolation.RESET) or next(iter(ways.values()), [])
        crashes = [kinds.CRASH.at(server) for server in servers]
        self._is_cut_off = bool(cuts) and (prefers_cuts or not declared.allows(crashes))
        if self._is_cut_off or declared.allows(crashes):
            yield from self.keep_away(cuts if self._is_cut_off else crashes, servers)

    def keep_away(
        self, faults: Sequence[External], servers: Sequence[str] = ()
    ) -> Instructions[None]:
        """Begin the faults by which some servers are away, or else those that the faults hit."""
        away = [*servers] or [fault.nodes[0] for fault in faults]
        self.present = [one for one in (*self.present, *self.away) if one not in away]
        self.away = away
        self._faults = ChainFaults(self.run, self.course.declared, loses_power=self.loses_power)
        yield from self._faults.begin(faults)

    # ---- requests

    def has_failed(self) -> bool:
        return self.run.session.has_gone_past_violation

    def sees_loss(self) -> bool:
        session = self.run.session
        checks = list_workload_checks(session.invariants)
        return any(check.sees_loss(session.view) for check in checks)

    def list_callees(self) -> list[str]:
        """The client of a server that is away may know the addresses of the others."""
        endpoints = self._clients.endpoints
        return [one for one in self.present if one in endpoints] or [*endpoints]

    def serve(self, kind: str) -> Instructions[bool]:
        """Request a round until it succeeds. Where service is owed, a standstill ends the run first."""
        # Each further wait would be allowed a multiple of what the earlier ones have already cost.
        with self.run.executor.counting_as_one_wait():
            return (yield from self._await_service(kind))

    def _await_service(self, kind: str) -> Instructions[bool]:
        ask_in_turn = self.caller.ask_in_turn
        clients = self._clients
        seconds = PATIENT_FAILOVERS * self.course.failover_seconds
        if self.course.has_leader or clients.failover_seconds is not None or not self.away:
            # Failed elections may have made the servers back off for as long again.
            seconds += (clients.failover_seconds or 0.0) + 2 * clients.recovery_seconds
        seconds += STANDSTILL_TIMEOUTS * clients.timeout_seconds
        seconds += SECONDS_PER_MISSED_WRITE * self.missed_writes
        limit = clients.failover_seconds or clients.recovery_seconds
        if kind == WRITE and seconds > limit:
            if (yield from ask_in_turn(kind, self.list_callees(), REQUESTS_SHARE * limit)):
                return True
            if self.has_failed():
                return False
            if (yield from self._await_steady_write(STEADY_SHARE * limit)):
                return True
            seconds -= REQUESTS_SHARE * limit
        return (yield from ask_in_turn(kind, self.list_callees(), seconds))

    def _await_steady_write(self, seconds: float) -> Instructions[bool]:
        """Let the steady clients work for up to so long, and return whether a write of theirs succeeds.

        A requested write needs a further connection, and for registers a new key. A store that has no room
        for one of those does not stand still.
        """
        run = self.run

        def list_writers() -> list[str]:
            return [one for one in list_served_writes(run) if one in self.list_callees()]

        yield Inject(quiet_clients(0))
        yield from run.work(seconds, lambda: bool(list_writers()))
        writers = list_writers()
        if writers:
            self.caller.server = writers[0]
        yield Inject(quiet_clients(QUIET_SECONDS))
        return bool(writers)

    def takes_write(self) -> Instructions[bool]:
        """Return whether the run has had no failure so far, and the present servers then serve a write."""
        if self.has_failed():
            return False
        return (yield from self.serve(WRITE))

    def remove_values(self) -> Instructions[None]:
        """Remove an old value and a new one, if the workload can."""
        if self.can_remove and not self.has_failed():
            self.has_removed |= yield from self.caller.ask(self.caller.server, REMOVE)

    def queue_writes(self) -> Instructions[None]:
        """Let several writes arrive while a sync is under way, and then read all data.

        A sync usually ends within its step, so no two requests would ever wait inside a server together.
        """
        run = self.run
        if run.has_assumed_fault():  # A failure would then be only possible.
            return
        declared = self.course.declared
        slow = [server for server in self.present if declared.find(kinds.SLOW_DISK, server)]
        if not slow:
            return
        disks = ChainFaults(run, declared, loses_power=False)
        yield from disks.begin([kinds.SLOW_DISK.at(server) for server in slow])
        for _ in range(QUEUED_WRITES):
            yield from self.caller.request(self.caller.server, WRITE)
        yield from run.work(ANSWER_SECONDS)
        yield from disks.repair()
        yield from run.work(ANSWER_SECONDS)
        if not self.has_failed():
            yield from self.check()

    def check(self) -> Instructions[list[str]]:
        """Read all data on each server that takes reads. Return those, or none if data stays missing."""
        if not (yield from self.serve(CHECK)):
            return []
        readers = [self.caller.server]
        for server in self.list_callees():
            if server not in readers and (yield from self.caller.ask(server, CHECK)):
                readers.append(server)
        for seconds in REREAD_PAUSES:
            if self.has_failed() or not self.sees_loss():
                break
            yield from self.run.work(seconds)
            for server in readers:
                yield from self.caller.ask(server, CHECK)
        return [] if self.has_failed() or self.sees_loss() else readers

    def await_point(self) -> Instructions[None]:
        """Go on until no server that a fault point has killed is still down."""
        view = self.run.session.view
        if is_under_way(view.faults):
            yield from self.run.work(MAX_SECONDS, lambda: not is_under_way(view.faults))

    # ---- the end of a leg

    def hand_on(
        self, *, restarts: bool, prefers_cuts: bool, strands: bool = False
    ) -> Instructions[None]:
        """Replace the carrier's companions by the servers that were away, which then carry next.

        With `strands`, a leader that is cut off gets writes, which its log has to give up at its return.
        """
        carrier, *companions = self.present
        returning = self.away
        leaving = companions[-len(returning) :]
        earlier = self._faults
        # Two isolations in a row would share a link.
        prefers_cuts &= not self._is_cut_off
        if self._is_cut_off and not all(map(self.can_restart, leaving)):
            yield from earlier.repair()
        yield from self._send_away(leaving, prefers_cuts=prefers_cuts)
        if strands and self._is_cut_off and self.caller.server in leaving:
            for _ in range(STRANDED_WRITES):
                yield from self.caller.request(self.caller.server, WRITE)
            yield Proceed(ANSWER_SECONDS, is_limit=True)
        if restarts:
            yield from self._restart_one(self._faults, carrier)
        yield from earlier.repair()
        self.choose_carrier(returning[0])
        self.caller.server = carrier
        yield from self._settle(returning)

    def _settle(self, returning: Sequence[str]) -> Instructions[None]:
        """Give the servers time for an election, and cut the transfers to the first that has returned."""
        run = self.run
        seconds = self.course.failover_seconds
        end = run.now() + TRANSFER_FAILOVERS * seconds
        for _ in range(MAX_TRANSFER_CUTS if self.cuts_transfers and returning else 0):
            yield from run.work(
                end - run.now(), lambda: bool(self._find_transfer_cut(returning[0]))
            )
            if self.has_failed() or not (cut := self._find_transfer_cut(returning[0])):
                break
            link = ChainFaults(run, self.course.declared, loses_power=False)
            yield from link.begin(cut)
            yield from link.repair()
        yield from run.work(seconds)

    def _find_transfer_cut(self, receiver: str) -> list[External]:
        """Return the fault that resets a link, if the last step has delivered data on it and more follows."""
        message = self.run.executor.last_message
        if message is None or message.receiver != receiver or message.sender not in self.present:
            return []
        world = self.run.world
        link = self.run.executor.last_step.event[:3]
        following = (world.label(event) for event in world.enabled() if event[:3] == link)
        if message.label in WITHOUT_DATA or {*following} <= WITHOUT_DATA:
            return []
        return self.course.declared.list_cuts([(message.sender, receiver)]).get(Isolation.RESET, [])

    def _restart_one(self, faults: ChainFaults, server: str) -> Instructions[None]:
        return faults.stop_orderly(server) if self.stops_orderly else faults.restart(server)

    def restart(self, servers: Sequence[str]) -> Instructions[None]:
        """Let those that are away return, and then restart some servers together."""
        returning = self.away
        yield from self.gather()
        faults = ChainFaults(self.run, self.course.declared, loses_power=self.loses_power)
        if len(servers) == 1:
            yield from self._restart_one(faults, servers[0])
        elif servers:
            yield from faults.begin(
                [kinds.CRASH.at(one) for one in servers if self.can_restart(one)]
            )
            yield from faults.repair()
        yield from self._settle(returning)
