"""Run the background operations of a workload, and compare the states of its servers.

The line `background lease` on the client's standard input starts an operation,
which then repeats for good:

    n1~ lease() ok
    comparison begins
    comparison ends: {"n1": ["ok", "[7, 7]"], "n2": ["unknown", "no response within 3 s"]}
"""

from __future__ import annotations

import itertools
import json
import random
import threading
import time
from typing import Any

from demi.authoring.workloads.client.functions import describe_error
from demi.authoring.workloads.client.sessions import ServerSession
from demi.authoring.workloads.client.threads import Extension, Performer
from demi.core.client_lines import (
    BACKGROUND,
    BEGINS,
    COMPARISON,
    ENDS,
    IN_BACKGROUND,
    OK,
    STATE,
    UNKNOWN,
)

FIRST_BACKGROUND_VALUE = 900_001
STATE_CHARACTERS = 120
"""A longer state is logged with its beginning and a digest."""
FIRST_REST_PERIODS, REST_GROWTH, MAX_REST_SHARE = 0.5, 3, 1 / 3
"""While states differ, the clients rest for ever longer, up to this share of `recovery`. They work in
between, since the cause may be a fault that is still in force."""


class SideClients(Extension):
    """Has a thread for each background operation that was started, and one for `state`."""

    def __init__(self, performer: Performer) -> None:
        super().__init__(performer)
        self._values = itertools.count(FIRST_BACKGROUND_VALUE)
        self._sessions: dict[tuple[str, str], ServerSession] = {}
        if STATE in self.plan:
            self.schedule.on_start = threading.Thread(
                target=self._compare, name=STATE, daemon=True
            ).start

    def obey(self, order: str) -> bool:
        word, _, name = order.partition(" ")
        if word != BACKGROUND or name not in self.plan.get(BACKGROUND, ()):
            return False
        threading.Thread(target=self._repeat, args=(name,), name=name, daemon=True).start()
        return True

    def _list_members(self) -> list[str]:
        return [server for server in self.plan["endpoints"] if self.schedule.is_member(server)]

    def _repeat(self, name: str) -> None:
        draws = random.Random(f"{self.schedule.read_seed()} {name}")
        for turn in itertools.count():
            if not self.schedule.is_held:
                members = self._list_members()
                server = members[turn % len(members)]
                status, result = self._call(server, name, {"value": next(self._values)})
                call = f"{server}{IN_BACKGROUND} {name}()"
                self.log(call, status, "" if status == OK else result)
            time.sleep(self.plan["period"] * (0.5 + draws.random()))

    def _compare(self) -> None:
        period = self.plan["period"]
        rest = FIRST_REST_PERIODS * period
        time.sleep(period / 4)
        while True:
            end = time.monotonic() + rest
            while (differ := self._read_states()) and (left := end - time.monotonic()) > 0:
                self.schedule.is_held = True
                time.sleep(max(min(left, rest / 3), 0.001))
            self.schedule.is_held = False
            longer = min(REST_GROWTH * rest, MAX_REST_SHARE * self.plan["recovery"])
            rest = longer if differ else FIRST_REST_PERIODS * period
            time.sleep(min(2 * period, self.plan["recovery"] / 4))

    def _read_states(self) -> bool:
        """Log the state of each member, and return whether all have answered but differ."""
        self.log(COMPARISON, BEGINS)
        states = {}
        for server in self._list_members():
            status, result = self._call(server, STATE, {})
            states[server] = status, describe_state(result) if status == OK else result
        self.log(COMPARISON, ENDS, json.dumps(states))
        have_answered = all(status == OK for status, _ in states.values())
        return have_answered and len({*states.values()}) > 1

    def _call(self, server: str, name: str, arguments: dict[str, Any]) -> tuple[str, Any]:
        """Call an operation within the timeout, and return its status with its result or its error."""
        timeout = self.plan["timeout"]
        session = self._sessions.pop((server, name), None) or self.performer.open_session(server)
        outcomes: list[tuple[str, Any]] = [(UNKNOWN, f"no response within {timeout:g} s")]

        def perform() -> None:
            try:
                result = session.call(
                    name,
                    {"server": server, **arguments},
                    name in self.performer.operations.take_client,
                )
            except (Exception, SystemExit) as error:
                outcomes.append((UNKNOWN, describe_error(error)))
                session.disconnect()
            else:
                outcomes.append((OK, result))
                self._sessions[server, name] = session

        thread = threading.Thread(target=perform, name=name, daemon=True)
        thread.start()
        thread.join(timeout)
        return outcomes[-1]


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
