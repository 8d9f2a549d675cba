"""Compare the states of the replicas, and let the clients rest if that is what they need to agree.

    comparison begins
    comparison ends: {"n1": ["ok", "[7, 7]"], "n2": ["unknown", "no response within 3 s"]}
    comparison rested                       the clients have made no round for a while, and now go on
    comparison omits: {"proxy": "ERROR"}    these servers have turned out to be no replicas

Writes are what makes a fault harmful, so the clients never rest during one, nor soon after it.
"""

from __future__ import annotations

import json
import threading
import time

from demi.authoring.workloads.client.schedule import has_fault, read_clock
from demi.authoring.workloads.client.side_clients import SideClient
from demi.authoring.workloads.client.threads import Performer
from demi.core.clusters.client_lines import BEGINS, COMPARISON, ENDS, OK, OMITS, RESTED, STATE

STATE_CHARACTERS = 120
"""A longer state is logged with its beginning and a digest."""
COMPARISON_PERIODS, WORK_PERIODS = 2, 3
"""The states are compared once in so many periods, and must differ for so many before a rest. Guesses."""
FIRST_REST_SHARE, LATER_REST_SHARE = 1 / 3, 1 / 2
"""A rest ends when the states agree, and at the latest after this share of `recovery`."""
REPLICA_START_SHARE = 1 / 3
"""A server that is no endpoint is a replica if it agrees with those within this share of `startup`."""


class StateComparison(SideClient):
    """Has one thread, which starts after the workload's `setup`."""

    def __init__(self, performer: Performer) -> None:
        super().__init__(performer)
        self._replicas: list[str] = [*self.plan["servers"]]
        self._states: dict[str, tuple[str, str]] = {}
        self.schedule.on_start = threading.Thread(target=self._run, name=STATE, daemon=True).start

    def _run(self) -> None:
        self._find_replicas()
        while True:
            if self._compare_soon() is False:
                self._settle()

    def _find_replicas(self) -> None:
        """Wait for the first agreement, without the proxies and coordinators among the servers."""
        endpoints, seconds = self.plan["endpoints"], REPLICA_START_SHARE * self.plan["startup"]
        end = read_clock() + seconds
        time.sleep(self.plan["period"] / 4)
        while not (agree := self._compare()):
            answers = {state for state in self._states.values() if state[0] == OK}
            needs_rest = agree is False or (len(answers) > 1 and read_clock() > end)
            if needs_rest and self._rest(seconds / 2):
                return
            states = self._states
            usual, *others = {states[server] for server in endpoints if server in states}
            if read_clock() > end and usual[0] == OK and not (others or has_fault()):
                odd = {server: state[1] for server, state in states.items() if state != usual}
                self._replicas = [
                    one for one in self._replicas if one in endpoints or states.get(one) == usual
                ]
                self.log(COMPARISON, OMITS, json.dumps(odd))
            time.sleep(COMPARISON_PERIODS * self.plan["period"])

    def _settle(self) -> None:
        """Alternate work and rests, until the states agree or a fault begins."""
        recovery, work = self.plan["recovery"], WORK_PERIODS * self.plan["period"]
        began = read_clock()
        next_rest, share = began + work, FIRST_REST_SHARE
        while not ((agree := self._compare_soon()) or has_fault()):
            if agree is False and read_clock() >= next_rest:
                if self._rest(share * recovery):
                    return
                # The clients work when the deadlines of losses and outages come, which only calls can show.
                next_rest, share = max(read_clock(), began + recovery) + work, LATER_REST_SHARE

    def _rest(self, seconds: float) -> bool:
        """Hold the clients for up to so long. Return True if an agreement or a fault has ended that."""
        end, agree = read_clock() + seconds, None
        self.schedule.is_held = True
        # The last comparison is the one that counts, so a server gets some time to answer it.
        while not agree and read_clock() < end + (self.plan["timeout"] if agree is None else 0):
            time.sleep(self.plan["period"])
            if has_fault():
                self.schedule.is_held = False
                return True
            agree = self._compare()
        self.schedule.is_held = False
        self.log(COMPARISON, RESTED)
        return bool(agree)

    def _compare_soon(self) -> bool | None:
        time.sleep(COMPARISON_PERIODS * self.plan["period"])
        return None if has_fault() else self._compare()

    def _compare(self) -> bool | None:
        """Log the state of each replica. Return whether they agree, or None if one has not answered."""
        self.log(COMPARISON, BEGINS)
        members = filter(self.schedule.is_member, self._replicas)
        states = self._states = {server: self._read_state(server) for server in members}
        self.log(COMPARISON, ENDS, json.dumps(states))
        if any(status != OK for status, _ in states.values()):
            return None
        return len({*states.values()}) <= 1

    def _read_state(self, server: str) -> tuple[str, str]:
        was_connected = (server, STATE) in self.sessions
        status, result = self.call(server, STATE, {})
        if status != OK and was_connected:  # The server may have closed an idle connection.
            status, result = self.call(server, STATE, {})
        return status, describe_state(result) if status == OK else result


def describe_state(state: object) -> str:
    """Return a short text that is the same for equal states."""
    text = repr(_normalize(state))
    if len(text) <= STATE_CHARACTERS:
        return text
    from hashlib import blake2b  # Few states are so long.

    digest = blake2b(text.encode(), digest_size=6).hexdigest()
    return f"{text[:STATE_CHARACTERS]}... (digest {digest})"


def _normalize(value: object) -> object:
    """Return a value without the order of its sets and dictionaries."""
    if isinstance(value, dict):
        return {key: _normalize(value[key]) for key in sorted(value, key=repr)}
    if isinstance(value, set | frozenset):
        return sorted(map(_normalize, value), key=repr)
    return [*map(_normalize, value)] if isinstance(value, list | tuple) else value
