"""Write much, so that the servers compact their files.

The line `fill n1 1100 0.5` on the client's standard input lets one client of n1 make so many writes, with a
pause of so many seconds after each, and then read all data back. The steady clients are quiet meanwhile. A
failed write ends the fill at once, and so does the line `fill stops`:

    fill begins
    n1+40 write("k9001", 100001) begins: 12.345
    fill ends: 1100
    n1+40 read("k9001") begins: 16.001
    fill is over
"""

from __future__ import annotations

from functools import partial
from math import inf

from demi.authoring.workloads.client.rounds import Invocation, Knowledge, Result
from demi.authoring.workloads.client.schedule import Life, LogicalClient
from demi.authoring.workloads.client.threads import Extension, Performer
from demi.core.clusters.client_lines import (
    BEGINS,
    CHECK,
    ENDS,
    FILL_CLIENT,
    FILL_ORDER,
    IS_OVER,
    SECOND,
    STOP_FILL,
)

WRITES_WITHOUT_PAUSE = 8
"""The servers' timers fire only while no message is under way, so even a quick fill has to pause."""


class FailedCalls(Knowledge):
    """The clients whose latest call has failed."""

    def __init__(self) -> None:
        self.clients: set[str] = set()

    def note(self, client: str, call: Invocation, result: Result) -> None:
        (self.clients.discard if result.is_ok else self.clients.add)(client)


class Fills(Extension):
    def __init__(self, performer: Performer) -> None:
        super().__init__(performer)
        self._is_stopped = False

    def obey(self, order: str) -> bool:
        word, *arguments = order.split() or [""]
        if order == STOP_FILL:
            self._is_stopped = True
        elif word == FILL_ORDER:
            server, writes, pause = arguments
            self._is_stopped = False
            errand = partial(self._fill, int(writes), float(pause))
            self.schedule.give_errand(f"{server}{SECOND}{FILL_CLIENT}", errand)
        return word == FILL_ORDER

    def _fill(self, writes: int, pause: float, client: LogicalClient) -> Life:
        schedule = self.schedule
        failed = schedule.recall(FailedCalls).clients
        quiet_seconds = schedule.count_quiet_seconds()
        schedule.set_quiet(inf)
        schedule.log(FILL_ORDER, BEGINS)
        done = 0
        while done < writes and not self._is_stopped:
            yield from schedule.make_round(client, FILL_ORDER)
            if client.name in failed:
                break
            done += 1
            if pause or done % WRITES_WITHOUT_PAUSE == 0:
                yield from schedule.sleep(client, pause)
        schedule.log(FILL_ORDER, ENDS, str(done))
        if done == writes and not self._is_stopped:
            yield from schedule.sleep(client, self.plan["period"])  # Reads may lag.
            yield from schedule.make_round(client, CHECK)
        client.is_dismissed = True
        schedule.set_quiet(quiet_seconds)
        schedule.log(FILL_ORDER, IS_OVER)
