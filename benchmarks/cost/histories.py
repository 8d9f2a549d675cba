"""Histories by chance: what clients of one register saw, as `history.py` and the tests judge them.

An operation takes effect at a random moment between its begin and its end, so the history is
linearizable by construction, until one answer is replaced.
"""

from __future__ import annotations

import random
from dataclasses import dataclass, replace
from typing import Any

from demi.history.operations import FAIL, INFO, OK, Operation


@dataclass(slots=True)
class _Call:
    """An operation under way.  lost: nobody will know its outcome."""

    client: int
    f: str
    argument: Any
    begun: int
    lost: bool
    done: bool = False
    failed: bool = False
    told: Any = None


def register_history(
    seed: int,
    *,
    operations: int = 0,
    clients: int = 10,
    unknown: int = -1,
    values: int = 5,
    busy: bool = False,
    corrupt: bool = False,
) -> list[Operation]:
    """Reads, writes and compare-and-sets of so many values, by begin, as in public Jepsen histories.

    operations: 0 for 100 to 200.  unknown: how many have an outcome that nobody knows, -1 for up to 20; of
    those some take effect long after, and some never.  busy: no client ever rests, so that as many
    operations overlap as there are clients.  corrupt: one read is told some value.
    """
    draw = random.Random(seed)
    size = operations or draw.randrange(100, 201)
    lost = set(draw.sample(range(size), draw.randrange(21) if unknown < 0 else unknown))
    state: int | None = None
    idle, names = list(range(clients)), clients
    under_way: dict[int, _Call] = {}
    late: list[_Call] = []
    done: list[Operation] = []
    begun = at = 0

    def happen(call: _Call) -> None:
        nonlocal state
        call.done = True
        if call.f == "write":
            state = call.argument
        elif call.f == "read":
            call.told = state
        elif state == call.argument[0]:
            state = call.argument[1]
        else:
            call.failed = True

    while begun < size or under_way:
        at += 1
        for call in [one for one in late if draw.random() < 0.03]:
            late.remove(call)
            happen(call)
        if idle and begun < size and (busy or not under_way or draw.random() < 0.5):
            client = idle.pop(draw.randrange(len(idle)))
            f = draw.choice(["read", "write", "cas"])
            pair = (draw.randrange(values), draw.randrange(values))
            argument = {"read": None, "write": pair[0], "cas": pair}[f]
            under_way[client] = _Call(client, f, argument, at, begun in lost)
            begun += 1
            continue
        client = draw.choice(sorted(under_way))
        for other in [client, *(one for one in sorted(under_way) if draw.random() < 0.15)]:
            if not under_way[other].done and not under_way[other].lost:
                happen(under_way[other])
        call = under_way.pop(client)
        status = INFO if call.lost else FAIL if call.failed else OK
        if call.lost and draw.random() < 0.6:
            late.append(call)
        idle.append(names if call.lost else client)
        names += call.lost
        back = None if call.lost else at
        done.append(
            Operation(str(client), call.f, call.argument, call.told, status, call.begun, back)
        )
    done.sort(key=lambda one: one.call)
    if corrupt:
        reads = [i for i, one in enumerate(done) if one.f == "read" and one.status == OK]
        changed = draw.choice(reads)
        done[changed] = replace(done[changed], result=draw.randrange(values))
    return done


FUNCTIONS = {
    "five values": ["read", "write", "cas"],
    "unique values": ["read", "write", "cas"],
    "appends": ["get", "get", "append", "append", "append", "put"],
    "set": ["add"],
}
SET_READS = 20  # Each has all elements, so a share of the operations would make the file quadratic.


def draw_events(
    kind: str, size: int, clients: int, unknown: float, seed: int = 1
) -> list[dict[str, Any]]:
    """Return a linearizable history of one key as JSON objects. `kind` is a key of `FUNCTIONS`.

    `unknown` is the share of operations whose client gives up, half of them after they took effect.
    """
    draw = random.Random(seed)
    state: Any = {"appends": "", "set": []}.get(kind)
    idle = [*range(clients)]
    pending: dict[int, dict[str, Any]] = {}
    events = []
    begun = 0
    while begun < size or pending:
        if idle and begun < size and (not pending or draw.random() < 0.5):
            begun += 1
            f = draw.choice(FUNCTIONS[kind])
            if kind == "set" and begun % max(size // SET_READS, 2) == 0:
                f = "read"
            new = draw.randrange(5) if kind == "five values" else begun
            texts = dict.fromkeys(("put", "append"), f"x{new}y")
            value = {"read": None, "get": None, "cas": [state, new], **texts}.get(f, new)
            call = {"process": idle.pop(), "f": f, "value": value}
            pending[call["process"]] = call
            events.append(call | {"type": "invoke"})
            continue
        call = draw.choice([*pending.values()])
        is_unknown = draw.random() < unknown / 2
        if "type" not in call and not is_unknown:
            state = _take_effect(call, state)
            continue
        del pending[call["process"]]
        events.append(call | {"type": "info"} if is_unknown else call)
        idle.append(call["process"] + clients * is_unknown)
    return events


def _take_effect(call: dict[str, Any], state: Any) -> Any:
    f = call["f"]
    value = call["value"]
    call["type"] = "fail" if f == "cas" and state != value[0] else "ok"
    if f in ("read", "get"):
        call["value"] = [*state] if isinstance(state, list) else state
    elif f == "add":
        state.append(value)
    elif call["type"] == "ok":
        return state + value if f == "append" else value[1] if f == "cas" else value
    return state


def spoil_late_read(kind: str, events: list[dict[str, Any]]) -> None:
    """Make a read after nine tenths of the history return an early result, or of five values a sixth."""
    reads = [event for event in events if event["f"] in ("read", "get") and event["type"] == "ok"]
    early = 5 if kind == "five values" else reads[len(reads) // 10]["value"]
    reads[len(reads) * 9 // 10]["value"] = early


def transactions(size: int, clients: int, seed: int) -> list[Operation]:
    """Serial transactions of up to 4 steps over rotating keys, reported with some overlap."""
    draw = random.Random(seed)
    lists: dict[int, list[int]] = {}
    found = []
    for number in range(size):
        steps = []
        for _ in range(draw.randrange(1, 5)):
            key = number // 50 + draw.randrange(3)
            if draw.random() < 0.5:
                value = len(lists.setdefault(key, []))
                lists[key].append(value)
                steps.append(("append", key, value))
            else:
                steps.append(("r", key, tuple(lists.get(key, ()))))
        told = tuple(steps)
        call, back = 10 * number, 10 * number + draw.randrange(1, 10 * clients)
        found.append(Operation(str(number % clients), "txn", told, told, OK, call, back))
    return found
