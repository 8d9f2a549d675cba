"""Run the background operations of a workload.

The line `background lease` on the client's standard input starts an operation,
which then repeats for good:

    n1~ lease() ok
"""

from __future__ import annotations

import itertools
import random
import threading
import time
from typing import Any

from demi.authoring.workloads.client.functions import describe_error
from demi.authoring.workloads.client.sessions import ServerSession
from demi.authoring.workloads.client.threads import Extension, Performer
from demi.core.clusters.client_lines import (
    BACKGROUND,
    IN_BACKGROUND,
    OK,
    UNKNOWN,
)

FIRST_BACKGROUND_VALUE = 900_001


class SideClient(Extension):
    """Makes calls that are no part of the history."""

    def __init__(self, performer: Performer) -> None:
        super().__init__(performer)
        self.sessions: dict[tuple[str, str], ServerSession] = {}

    def call(self, server: str, name: str, arguments: dict[str, Any]) -> tuple[str, Any]:
        """Call an operation within the timeout, and return its status with its result or its error."""
        timeout = self.plan["timeout"]
        session = self.sessions.pop((server, name), None) or self.performer.open_session(server)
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
                self.sessions[server, name] = session

        thread = threading.Thread(target=perform, name=name, daemon=True)
        thread.start()
        thread.join(timeout)
        return outcomes[-1]


class BackgroundClients(SideClient):
    """Has a thread for each background operation that was started."""

    def __init__(self, performer: Performer) -> None:
        super().__init__(performer)
        self._values = itertools.count(FIRST_BACKGROUND_VALUE)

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
                status, result = self.call(server, name, {"value": next(self._values)})
                call = f"{server}{IN_BACKGROUND} {name}()"
                self.log(call, status, "" if status == OK else result)
            time.sleep(self.plan["period"] * (0.5 + draws.random()))
