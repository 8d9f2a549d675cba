"""Maelstrom's services `lin-kv`, `seq-kv`, `lww-kv` and `lin-tso`, as one node of the system under test.

It imports only the standard library. Under demi, its random numbers come from the seed of the run.
Their guarantees are described in https://github.com/jepsen-io/maelstrom, `doc/services.md`.
"""

import itertools
import json
import random
import sys
from typing import Any

Body = dict[str, Any]
State = dict[str, Any]
NOT_SUPPORTED, MALFORMED, NO_KEY, PRECONDITION_FAILED = 10, 12, 20, 22
KEPT_STATES = 32
_FIELDS = {"read": ("key",), "write": ("key", "value"), "cas": ("key", "from", "to")}


def error(code: int, text: str) -> Body:
    return {"type": "error", "code": code, "text": text}


def is_same_json(first: object, second: object) -> bool:
    """Compare as Maelstrom does, for which 1, 1.0 and true are three values."""
    return json.dumps(first, sort_keys=True) == json.dumps(second, sort_keys=True)


def apply(state: State, request: Body) -> tuple[State, Body]:
    """Return the state after a request, which is the same object if nothing was written, and the reply."""
    kind = request["type"]
    if kind not in _FIELDS:
        return state, error(NOT_SUPPORTED, f"unknown request {kind}")
    if missing := [field for field in _FIELDS[kind] if field not in request]:
        return state, error(MALFORMED, f"{kind} needs the field {missing[0]}")
    key = json.dumps(request["key"], sort_keys=True)
    if kind == "write":
        return {**state, key: request["value"]}, {"type": "write_ok"}
    if key not in state and not (kind == "cas" and request.get("create_if_not_exists")):
        return state, error(NO_KEY, "key does not exist")
    if kind == "read":
        return state, {"type": "read_ok", "value": state[key]}
    if key in state and not is_same_json(state[key], request["from"]):
        return state, error(PRECONDITION_FAILED, f"the value is {json.dumps(state[key])}")
    return {**state, key: request["to"]}, {"type": "cas_ok"}


class Linearizable:
    """Every request sees all earlier ones."""

    def __init__(self) -> None:
        self._state: State = {}

    def serve(self, client: str, request: Body) -> Body:
        self._state, reply = apply(self._state, request)
        return reply


class Sequential:
    """A request that changes nothing may see an old state, but none older than its client has seen."""

    def __init__(self) -> None:
        self._states: list[State] = [{}]
        self._seen: dict[str, int] = {}

    def serve(self, client: str, request: Body) -> Body:
        newest = len(self._states) - 1
        index = random.randint(max(self._seen.get(client, 0), newest - KEPT_STATES), newest)
        old = self._states[index]
        state, reply = apply(old, request)
        if state is not old and not _keeps_value(old, state, request):
            state, reply = apply(self._states[-1], request)
            if state is not self._states[-1]:
                self._states.append(state)
            index = len(self._states) - 1
        self._seen[client] = index
        return reply


def _keeps_value(old: State, new: State, write: Body) -> bool:
    key = json.dumps(write["key"], sort_keys=True)
    return key in old and is_same_json(old[key], new[key])


class LastWriteWins:
    """Each request goes to one of two replicas, which merge their keys now and then.

    Their logical clocks decide which write is the last, so a later one can lose.
    """

    def __init__(self) -> None:
        self._replicas: list[State] = [{}, {}]
        self._clocks = [0, 0]
        self._stamps: list[dict[str, tuple[int, int]]] = [{}, {}]

    def serve(self, client: str, request: Body) -> Body:
        self._merge(random.randrange(2), random.randrange(2))
        index = random.randrange(2)
        # Unlike Maelstrom's other stores, this one never creates a key in a `cas`.
        state, reply = apply(self._replicas[index], {**request, "create_if_not_exists": False})
        if state is not self._replicas[index]:
            self._replicas[index] = state
            key = json.dumps(request["key"], sort_keys=True)
            self._stamps[index][key] = self._clocks[index], index
            self._clocks[index] += 1
        return reply

    def _merge(self, source: int, target: int) -> None:
        self._clocks[target] = max(self._clocks[source], self._clocks[target])
        for key, stamp in self._stamps[source].items():
            if stamp > self._stamps[target].get(key, (-1, 0)):
                self._stamps[target][key] = stamp
                self._replicas[target][key] = self._replicas[source][key]


class Timestamps:
    """Hands out increasing numbers."""

    def __init__(self) -> None:
        self._numbers = itertools.count()

    def serve(self, client: str, request: Body) -> Body:
        if request["type"] != "ts":
            return error(NOT_SUPPORTED, f"unknown request {request['type']}")
        return {"type": "ts_ok", "ts": next(self._numbers)}


def main() -> None:
    services: dict[str, Any] = {
        "lin-kv": Linearizable(),
        "seq-kv": Sequential(),
        "lww-kv": LastWriteWins(),
        "lin-tso": Timestamps(),
    }
    for line in sys.stdin:
        message = json.loads(line)
        client, name, request = message.get("src"), message["dest"], message["body"]
        if name in services:
            reply = services[name].serve(str(client), request)
            body = {**reply, "in_reply_to": request.get("msg_id")}
            sys.stdout.write(json.dumps({"src": name, "dest": client, "body": body}) + "\n")
            sys.stdout.flush()


if __name__ == "__main__":
    main()
