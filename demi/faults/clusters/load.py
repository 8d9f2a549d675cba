"""The inputs that tell a workload's clients what to do; `authoring/workloads/client/schedule.py` obeys them.

Apart from the `LOAD_INPUTS`, they have the label `REST`, so that they begin no episode and count as no fault.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, NamedTuple

from demi.core.clusters import client_lines
from demi.core.clusters.client_lines import (
    CONNECT,
    DO,
    GENERATED,
    LISTED,
    LOAD,
    OK,
    OVERTAKE,
    WAKE,
    parse_ranges,
    server_of,
)
from demi.core.clusters.effects import ONLY_READS, REMOVES, Effects
from demi.core.clusters.operations import Call
from demi.core.events import BURST, FILL, QUIET, REQUEST, REST, External, Kind
from demi.core.locations import WORKLOAD_CLIENT
from demi.faults.clusters.roles import Message

WRITE = client_lines.WRITE
READ = client_lines.READ
CHECK = client_lines.CHECK
"""The kinds of `request_operation`."""
REMOVE = client_lines.REMOVE
"""This request removes an old value and a new one. It is only for workloads with `remove`."""
BURST_ROUNDS = 48
BACKLOG = "backlog"
DELAY = "delay"
SHUFFLE = "shuffle"
"""These orders are for the default schedule, and the clients ignore them."""
REDRAW = "redraw"
"""This one is for the world of processes."""


class ListedOperation(NamedTuple):
    """An operation that a run is given. It has its own values, so that removing another leaves it alone."""

    client: str
    name: str
    arguments: tuple[Any, ...] = ()

    @classmethod
    def of(cls, call: Call) -> ListedOperation:
        return cls(call.client, call.name, tuple(call.arguments))

    def renamed(self, names: Mapping[str, str]) -> ListedOperation:
        server = server_of(self.client)
        return self._replace(client=names.get(server, server) + self.client[len(server) :])

    def is_allowed_after(self, calls: Sequence[Call], effects: Effects) -> bool:
        """Many stores ignore the removal of a value that the server does not have yet, which is no bug."""
        if effects.find(self.name) != REMOVES or [*map(type, self.arguments)] != [int]:
            return True
        wanted = server_of(self.client), ONLY_READS, OK
        reads = [
            call for call in calls if (call.server, effects.find(call.name), call.status) == wanted
        ]
        return any(
            self.arguments[0] in run for one in reads[-1:] for run in parse_ranges(one.response)
        )

    def to_input(self) -> External:
        return make_client_order(f"{DO} {json.dumps(self)}")


def make_client_order(order: str) -> External:
    return External(Kind.INJECT, (WORKLOAD_CLIENT,), REST, {"order": order})


def switch_load(load: str) -> External:
    """Return the input after which the operations are `GENERATED`, `LISTED` or only `PROBES`."""
    return make_client_order(f"{LOAD} {load}")


def connect_client(client: str) -> External:
    """Return the input that lets a client connect, so that its next operation has only its own messages."""
    return make_client_order(f"{CONNECT} {client}")


def set_alarm(seconds: float) -> External:
    """Return the input that makes the virtual clock stop after so long, even if no program waits for it."""
    return make_client_order(f"{WAKE} {seconds:.6f}")


def let_overtake(number: int) -> External:
    """Return the input after which messages overtake each other, in the order that a number selects."""
    return make_client_order(f"{OVERTAKE} {number}")


def order_backlog(links: Iterable[tuple[str, str]]) -> External:
    """Return the input that makes the next repair deliver waiting messages by link, or else by age."""
    return make_client_order(f"{BACKLOG} {json.dumps([*links])}")


def read_backlog_order(external: External) -> list[tuple[str, ...]] | None:
    try:
        return [*map(tuple, json.loads(_read_order(external, BACKLOG)))]
    except ValueError, TypeError, RecursionError:
        return None


def shuffle_backlogs(number: int) -> External:
    """Return the input after which each repair delivers its backlog in an order that a number selects."""
    return make_client_order(f"{SHUFFLE} {number}")


def read_shuffling(external: External) -> int | None:
    number = _read_order(external, SHUFFLE)
    return int(number) if number.isdecimal() else None


def redraw(number: int) -> External:
    """Return the input after which the programs get other random numbers, which a number selects."""
    return make_client_order(f"{REDRAW} {number}")


def read_redrawing(external: External) -> int | None:
    number = _read_order(external, REDRAW)
    return int(number) if number.isdecimal() else None


def delay_messages(kinds: Iterable[Message]) -> External:
    """Return the input after which some kinds of messages wait for all others, and for the earlier kinds.

    An empty sender or receiver stands for any, and a label is a prefix. It replaces the last such input.
    """
    return make_client_order(f"{DELAY} {json.dumps([*kinds])}")


def describe_delayed(kind: Message) -> str:
    return f"the late message {kind.label[:60]!r}"


def read_delayed(external: External) -> tuple[Message, ...] | None:
    try:
        return tuple(Message(*map(str, one)) for one in json.loads(_read_order(external, DELAY)))
    except ValueError, TypeError, RecursionError:
        return None


def _read_order(external: External, word: str) -> str:
    """Return what follows a word in an order to the clients, or "" for any other event."""
    is_order = external.label == REST and isinstance(external.args, dict)
    first, _, rest = str(external.args.get("order") if is_order else "").partition(" ")
    return rest if first == word else ""


def read_listed(external: External) -> ListedOperation | None:
    try:
        client, name, arguments = json.loads(_read_order(external, DO))
        return ListedOperation(str(client), str(name), tuple(arguments))
    except ValueError, TypeError, RecursionError:
        return None


def read_overtaking(external: External) -> int | None:
    number = _read_order(external, OVERTAKE)
    return int(number) if number.isdecimal() else None


def follows_list(externals: Iterable[External]) -> bool:
    """Return whether the steady clients of a run give way to a list, and never return in full."""
    loads = {_read_order(external, LOAD) for external in externals}
    return LISTED in loads and GENERATED not in loads


def make_burst(rounds: int) -> External:
    return External(Kind.INJECT, (WORKLOAD_CLIENT,), BURST, {"rounds": rounds})


def request_operation(server: str, kind: str) -> External:
    """Return the input that makes a further client of an endpoint begin one `WRITE` or `READ` at once.

    A lock or a workload of the user's makes one ordinary round instead. Like `quiet_clients`, it is only for
    targets whose `SteadyClients` have `operations`.
    """
    return External(Kind.INJECT, (WORKLOAD_CLIENT,), REQUEST, {"server": server, "kind": kind})


def make_fill(server: str, writes: int, pause: float = 0.0) -> External:
    """Return the input that makes up to so many writes in one step, and stops at a compaction."""
    arguments = {"server": server, "writes": writes, "pause": pause}
    return External(Kind.INJECT, (WORKLOAD_CLIENT,), FILL, arguments)


def quiet_clients(seconds: float) -> External:
    """Return the input after which the steady clients begin no round for so long. 0 lets them resume."""
    return External(Kind.INJECT, (WORKLOAD_CLIENT,), QUIET, {"seconds": round(seconds, 3)})
