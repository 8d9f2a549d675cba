"""The client of the models up to version 3. Stored traces contain its timers and lines, so it is frozen.

The second client of a node begins some of its rounds together with the first, so that their requests
overlap. Version 1 of the model has no second clients.

A workload is a generator for each round of a client. It yields a `Request`, and gets back the result.
Those that are only eventually consistent write in bursts, and then wait until the nodes have caught up. So
a node may take as long as the recovery allows, and a later write cannot hide a lost one.
"""

import itertools
import json
import os
import random
import select
import sys
import time
from collections.abc import Callable, Generator
from typing import Any, NamedTuple

Body = dict[str, Any]
OK, FAILS, UNKNOWN, MALFORMED = "ok", "fails", "unknown", "malformed"
TIMEOUT_SECONDS = 5.0
PERIOD_SECONDS = 1.0
FIRST_VALUE = 700_001
BURST_ROUNDS = 3
SECOND = "+"
"""The log calls a node's first client by the name of the node, and appends this for the second."""
KEYS = "k1", "k2"
LOGS = "0", "1"
"""The keys of the workload `kafka`. Maelstrom's are numerals too, and many nodes shard by their value."""
TEMPORARILY_UNAVAILABLE, NO_KEY = 11, 20
DEFINITE_ERRORS = 1, 10, 11, 12, 14, 20, 21, 22, 30
"""The codes with which a node says that a request has had no effect."""


class Request(NamedTuple):
    """An operation: its name and arguments in the log, its message, and how to read the reply."""

    name: str
    arguments: list[Any]
    body: Body
    result: Callable[[Body], Any] = lambda reply: None


Round = Generator[Request, tuple[str, Any], None]


def integer(value: Any) -> int:
    """Return a number of a reply as an integer. Raises TypeError for anything else."""
    if isinstance(value, bool) or not isinstance(value, int | float) or value != int(value):
        raise TypeError
    return int(value)


def integers(values: Any) -> list[int]:
    """Return a list of a reply. Go encodes an empty one as null."""
    return [integer(value) for value in values or ()]


class Workload:
    """What the clients of a workload share."""

    def __init__(self, nodes: list[str], model: int) -> None:
        self.model = model
        self.values = itertools.count(FIRST_VALUE)
        self.working = set(nodes)
        """The nodes whose clients do not rest."""
        self.burst = BURST_ROUNDS * len(nodes)
        self._writes_left = self.burst
        self._caught_up: set[str] = set()

    def round(self, client: str) -> Round:
        raise NotImplementedError

    def may_write(self) -> bool:
        """Count a write of the current burst, or return False while the nodes catch up with the last."""
        if not self._writes_left and self._caught_up >= self.working:
            self._writes_left = self.burst
        if not self._writes_left:
            return False
        self._writes_left -= 1
        self._caught_up.clear()
        return True

    def note_read(self, client: str, is_complete: bool) -> None:
        (self._caught_up.add if is_complete else self._caught_up.discard)(
            client.removesuffix(SECOND)
        )


class Echo(Workload):
    def round(self, client: str) -> Round:
        text = f"echo {next(self.values)}"
        yield Request("echo", [text], {"type": "echo", "echo": text}, lambda reply: reply["echo"])


class UniqueIds(Workload):
    def round(self, client: str) -> Round:
        # Requests at one moment expose identifiers that are made from the clock.
        for _ in range(random.randint(1, 3)):
            yield Request("generate", [], {"type": "generate"}, lambda reply: reply["id"])


class Broadcast(Workload):
    write, argument, field = "broadcast", "message", "messages"

    def __init__(self, nodes: list[str], model: int) -> None:
        super().__init__(nodes, model)
        self._acknowledged: set[int] = set()

    def round(self, client: str) -> Round:
        status, values = yield Request(
            "read", [], {"type": "read"}, lambda reply: sorted(integers(reply[self.field]))
        )
        self.note_read(client, status == OK and self._acknowledged.issubset(values))
        if self.may_write():
            value = next(self.values)
            status, _ = yield Request(
                self.write, [value], {"type": self.write, self.argument: value}
            )
            if status == OK:
                self._acknowledged.add(value)


class GrowingSet(Broadcast):
    write, argument, field = "add", "element", "value"


class GrowingCounter(Workload):
    deltas = 1, 2, 3, 4

    def __init__(self, nodes: list[str], model: int) -> None:
        super().__init__(nodes, model)
        self._sums = {0}
        """What the counter may be, given which additions have an unknown outcome."""

    def round(self, client: str) -> Round:
        status, value = yield Request(
            "read", [], {"type": "read"}, lambda reply: integer(reply["value"])
        )
        sums = range(min(self._sums), max(self._sums) + 1) if self.model == 1 else self._sums
        self.note_read(client, status == OK and value in sums)
        if self.may_write():
            delta = random.choice(self.deltas)
            status, _ = yield Request("add", [delta], {"type": "add", "delta": delta})
            if status != FAILS:
                added = {total + delta for total in self._sums}
                self._sums = added if status == OK else added | self._sums


class Counter(GrowingCounter):
    deltas = -3, -1, 2, 4


class Kafka(Workload):
    def __init__(self, nodes: list[str], model: int) -> None:
        super().__init__(nodes, model)
        self._next: dict[str, dict[str, int]] = {}
        self._uncommitted: dict[str, dict[str, int]] = {}
        self._acknowledged: set[int] = set()
        self._polled: set[int] = set()

    def round(self, client: str) -> Round:
        offsets = self._next.setdefault(client, dict.fromkeys(LOGS, 0))
        body: Body = {"type": "poll", "offsets": dict(offsets)}
        status, logs = yield Request("poll", [dict(offsets)], body, self._read_logs)
        ends = {key: log[-1][0] for key, log in (logs or {}).items() if log}
        self._polled.update(value for log in (logs or {}).values() for _, value in log)
        self.note_read(client, status == OK and self._acknowledged <= self._polled)
        if ends := self._uncommitted.pop(client, {}) | ends:
            offsets |= {key: offset + 1 for key, offset in ends.items()}
            body = {"type": "commit_offsets", "offsets": ends}
            committed, _ = yield Request("commit_offsets", [ends], body)
            body = {"type": "list_committed_offsets", "keys": [*LOGS]}
            listed, _ = yield Request("list_committed_offsets", [], body, self._read_offsets)
            if self.model > 1 and not committed == listed == OK:
                self._uncommitted[client] = ends
        if self.may_write():
            key, value = random.choice(LOGS), next(self.values)
            body = {"type": "send", "key": key, "msg": value}
            status, _ = yield Request(
                "send", [key, value], body, lambda reply: integer(reply["offset"])
            )
            if status == OK:
                self._acknowledged.add(value)

    def _read_logs(self, reply: Body) -> dict[str, list[list[int]]]:
        logs = reply["msgs"] or {}
        return {
            key: [[integer(offset), integer(value)] for offset, value in logs.get(key) or ()]
            for key in LOGS
        }

    def _read_offsets(self, reply: Body) -> dict[str, int]:
        offsets = (reply["offsets"] or {}).items()
        return {key: integer(offset) for key, offset in offsets if offset is not None}


class KeyValue(Workload):
    def round(self, client: str) -> Round:
        key = random.randrange(len(KEYS))
        _, old = yield Request("read", [key], {"type": "read", "key": key}, self._read_value)
        new = next(self.values)
        if old is not None and random.random() < 0.4:
            if self.model > 1 and random.random() < 0.3:
                old = next(self.values)  # Nobody writes this value, so the operation must fail.
            body = {"type": "cas", "key": key, "from": old, "to": new}
            yield Request("cas", [key, old, new], body)
        else:
            yield Request("write", [key, new], {"type": "write", "key": key, "value": new})

    def _read_value(self, reply: Body) -> int | None:
        value = reply.get("value")
        return None if value is None else integer(value)


class RegisterTransactions(Workload):
    write = "w"

    def round(self, client: str) -> Round:
        steps = [
            [self.write, key, next(self.values)] if random.random() < 0.5 else ["r", key, None]
            for key in random.choices(KEYS, k=random.randint(1, 4))
        ]

        def result(reply: Body) -> list[list[Any]]:
            return [
                [kind, key, self.read(value) if kind == "r" else written]
                for (kind, key, written), (_, _, value) in zip(steps, reply["txn"], strict=True)
            ]

        numbered = [[kind, KEYS.index(str(key)), value] for kind, key, value in steps]
        yield Request("transact", [steps], {"type": "txn", "txn": numbered}, result)

    def read(self, value: Any) -> Any:
        return None if value is None else integer(value)


class ListTransactions(RegisterTransactions):
    write = "append"

    def read(self, value: Any) -> Any:
        return integers(value)


WORKLOADS: dict[str, type[Workload]] = {
    "echo": Echo,
    "unique-ids": UniqueIds,
    "broadcast": Broadcast,
    "g-set": GrowingSet,
    "g-counter": GrowingCounter,
    "pn-counter": Counter,
    "kafka": Kafka,
    "lin-kv": KeyValue,
    "txn-rw-register": RegisterTransactions,
    "txn-list-append": ListTransactions,
}


def log(text: str) -> None:
    os.write(2, f"{text}\n".encode())


def send(client: str, node: str, body: Body) -> None:
    os.write(1, json.dumps({"src": client, "dest": node, "body": body}).encode() + b"\n")


def judge(request: Request, reply: Body) -> tuple[str, Any, str]:
    """Return the status of an operation, its result, and the detail of its line in the log."""
    code, kind = reply.get("code"), reply.get("type")
    if kind == "error" and code == NO_KEY and {"key", "type"} == request.body.keys():
        return OK, None, "null"
    if kind == "error":
        reason = " ".join(f"error {code} {reply.get('text', '')}".split())[:200]
        reason = f"Refused: {reason}" if code == TEMPORARILY_UNAVAILABLE else reason
        return FAILS if code in DEFINITE_ERRORS else UNKNOWN, None, reason
    try:
        if kind != request.body["type"] + "_ok":
            raise ValueError
        result = request.result(reply)
    except (AttributeError, KeyError, OverflowError, TypeError, ValueError):
        return MALFORMED, None, f"the node replied {json.dumps(reply)[:200]}"
    return OK, result, "" if result is None else json.dumps(result)


class Client:
    """A client of one node. `due` is when its request times out, or else when its next round begins."""

    def __init__(self, name: str, label: str, workload: Workload) -> None:
        """`name` is its address, and `label` its name in the log."""
        self.name, self.label, self._workload = name, label, workload
        self.node = label.removesuffix(SECOND)
        self.second: Client | None = None
        self.due = float("inf")
        self._round: Round | None = None
        self._request: Request | None = None
        self._number = 0

    def wake(self) -> None:
        if self._request is not None:
            self._end(UNKNOWN, None, f"no response within {TIMEOUT_SECONDS:g} s")
        elif self.node in self._workload.working:
            self._round = self._workload.round(self.label)
            self._go_on(None)
            second = self.second
            if second is not None and second._request is None and random.random() < 0.5:
                second.wake()
        else:
            self._sleep()

    def receive(self, reply: Body) -> None:
        if self._request is not None and reply.get("in_reply_to") == self._number:
            self._end(*judge(self._request, reply))

    def _sleep(self) -> None:
        # On a grid of tenths of a period, the rounds of several clients often begin together.
        now = time.monotonic() / PERIOD_SECONDS
        if self.label == self.node:
            self.due = round(now + random.uniform(0.5, 1.5), 1) * PERIOD_SECONDS
        else:
            self.due = float("inf")

    def _call(self) -> str:
        assert self._request is not None
        return f"{self.label} {self._request.name}({json.dumps(self._request.arguments)[1:-1]})"

    def _end(self, status: str, result: Any, detail: str) -> None:
        log(f"{self._call()} {status}: {detail}" if detail else f"{self._call()} {status}")
        self._go_on((status, result))

    def _go_on(self, outcome: Any) -> None:
        assert self._round is not None
        try:
            self._request = self._round.send(outcome)
        except StopIteration:
            self._request = None
            self._sleep()
            return
        self._number += 1
        self.due = time.monotonic() + TIMEOUT_SECONDS
        log(f"{self._call()} begins")
        send(self.name, self.node, {**self._request.body, "msg_id": self._number})


class Clients:
    """Sets the nodes up, and passes replies, orders and timeouts to their clients."""

    def __init__(self, plan: Body) -> None:
        self._topology = plan["topology"]
        self._workload = WORKLOADS[plan["workload"]](plan["nodes"], plan.get("model", 1))
        self._clients = {
            f"c{number}": Client(f"c{number}", node, self._workload)
            for number, node in enumerate(plan["nodes"], 1)
        }
        self._first_clients = [*self._clients.values()]
        for first in self._first_clients if self._workload.model > 1 else ():
            name = f"c{len(self._clients) + 1}"
            first.second = self._clients[name] = Client(name, first.node + SECOND, self._workload)
        self._starting = set(plan["nodes"])
        for node in plan["nodes"]:
            log(f"{node} init() begins")

    def run(self) -> None:
        rest = b""
        while True:
            client = min(self._clients.values(), key=lambda client: client.due)
            left = client.due - time.monotonic()
            if left <= 0:
                client.wake()
            elif select.select([0], [], [], None if self._starting else left)[0]:
                data = os.read(0, 65536)
                if not data:
                    return
                *lines, rest = (rest + data).split(b"\n")
                for line in lines:
                    self._take(line.decode(errors="replace"))

    def _take(self, line: str) -> None:
        node, _, order = line.partition(" ")
        if line.lstrip().startswith("{"):
            message = json.loads(line)
            if message["dest"] in self._clients:
                self._clients[message["dest"]].receive(message["body"])
            else:
                self._set_up(str(message.get("src")), message["body"].get("type"))
        elif order in ("rests", "works"):
            working = self._workload.working
            (working.discard if order == "rests" else working.add)(node)
            log(line)
        else:  # The order is `fewer writes`.
            self._workload.burst = 1

    def _set_up(self, node: str, reply: str) -> None:
        """Follow a node's `init_ok` with its topology, and begin once all nodes have answered."""
        if reply == "init_ok" and self._topology:
            number = 1 if self._workload.model == 1 else 2  # `init` has had the one before.
            send("c0", node, {"type": "topology", "msg_id": number, "topology": self._topology})
        elif reply in ("init_ok", "topology_ok") and node in self._starting:
            log(f"{node} init() ok")
            self._starting.remove(node)
            for client in () if self._starting else self._first_clients:
                client.due = 0.0


if __name__ == "__main__":
    Clients(json.loads(sys.argv[1])).run()
