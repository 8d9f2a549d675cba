"""External events by constructor (`crash("n1")`, `cut("a", "b")`), and the faults of a target by one word.

What the outside may do has a word each, and a word is easier to find, to complete and to
check than a Kind with a tuple of nodes, of which only some go together.  A fault is drawn together with what
ends it, as one atomic group, so that the minimizer removes both or none.

Each event says which worlds know it: actors (plain classes), services (asyncio), programs (threads).  A
world refuses an event that it does not know when it is offered, and a target a fault at its definition.
Not here: when an event happens, which the strategy chooses; what it does (the world).
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import replace
from typing import Any

from demi.authoring.inputs import Draw
from demi.core.errors import UsageError, nearest, user_line
from demi.core.events import TIME_PASSES, External, Kind, valid_node_name
from demi.interpose.payload import to_json

SECONDS_MAX = 1e9  # 30 years: more is a mistake in the unit


def input(node: str, label: str, args: Any = None) -> External:
    """The outside gives `node` an input called `label`.  All worlds.

    args: plain JSON.  Enabled while the node is up.  Raises UsageError for arguments of a wrong type.
    """
    if not isinstance(label, str):
        raise _wrong("input", "label", "a text", label, 'as in demi.input("n1", "add", {"n": 1})')
    if to_json(args) != args:
        raise _wrong(
            "input", "args", "plain JSON", args, "use lists instead of tuples, texts as keys"
        )
    return External(Kind.INJECT, _nodes("input", node), label, args)


def start(node: str) -> External:
    """A node starts that was never up.  Actors made with autostart=False."""
    return External(Kind.START, _nodes("start", node))


def crash(node: str) -> External:
    """A node stops at once and loses all that is not durable.  All worlds.

    Enabled while the node is up.  Raises UsageError for a name that no node can have.
    """
    return External(Kind.CRASH, _nodes("crash", node))


def restart(node: str) -> External:
    """A crashed node comes back with what is durable.  All worlds; enabled while the node is down."""
    return External(Kind.RESTART, _nodes("restart", node))


def cut(a: str, b: str, *, one_way: bool = False) -> External:
    """The link between two nodes is cut, or with one_way only what a sends to b.  All worlds.

    Actors lose what crosses the cut.  Services and programs lose their connections; what crosses a cut of
    one way waits until it is healed.
    """
    return External(Kind.CUT, _pair("cut", a, b), one_way=_flag("cut", "one_way", one_way))


def heal(a: str, b: str, *, one_way: bool = False) -> External:
    """A cut link works again, or with one_way only from a to b.  All worlds; enabled while it is cut."""
    return External(Kind.HEAL, _pair("heal", a, b), one_way=_flag("heal", "one_way", one_way))


def drop(sender: str, receiver: str) -> External:
    """The oldest message in flight from sender to receiver is lost.  Actors; others: a datagram."""
    return External(Kind.DROP, _nodes("drop", sender, receiver))


def duplicate(sender: str, receiver: str) -> External:
    """The oldest message in flight arrives twice.  Actors; others: a request or datagram."""
    return External(Kind.DUPLICATE, _nodes("duplicate", sender, receiver))


def refuse(client: str, server: str) -> External:
    """The connection of the oldest request in flight is refused or reset.  All but actors."""
    return External(Kind.INJECT, _pair("refuse", client, server), "refuse")


def delay(client: str, server: str, seconds: float = 1.0) -> External:
    """The oldest message in flight from client to server waits, and what follows it on its connection.

    seconds: of virtual time.  All worlds.  Actors, programs and processes have one connection from one
    node to another.
    """
    args = {"seconds": _seconds("delay", seconds, 0.0)}
    return External(Kind.INJECT, _pair("delay", client, server), "delay", args)


def pieces(sender: str, receiver: str) -> External:
    """The oldest message in flight on a connection arrives in two pieces, as a stream may bring it.

    All but actors.
    """
    return External(Kind.INJECT, _pair("pieces", sender, receiver), "pieces")


def fail_before(client: str, server: str) -> External:
    """The oldest request in flight is answered 503 and not executed.  All that speak HTTP/1.1."""
    return External(Kind.INJECT, _pair("fail_before", client, server), "fail_before")


def fail_after(client: str, server: str) -> External:
    """A request was executed, and its answer in flight becomes 504.  All that speak HTTP/1.1."""
    return External(Kind.INJECT, _pair("fail_after", client, server), "fail_after")


def wrong_status(client: str, server: str, status: int = 500) -> External:
    """A request was executed, and its answer in flight gets another status.  All that speak HTTP/1.1."""
    if type(status) is not int or not 200 <= status <= 599:
        wanted = "a number from 200 to 599"
        raise _wrong("wrong_status", "status", wanted, status, "as in status=429")
    args = {"status": status}
    return External(Kind.INJECT, _pair("wrong_status", client, server), "wrong_status", args)


def slow_body(client: str, server: str, seconds: float = 10.0) -> External:
    """The first half of an answer arrives, and the second half later.  All that speak HTTP/1.1."""
    args = {"seconds": _seconds("slow_body", seconds, 0.001)}
    return External(Kind.INJECT, _pair("slow_body", client, server), "slow_body", args)


def reset_midway(client: str, server: str) -> External:
    """The first half of an answer arrives, then its connection is reset.  All that speak HTTP/1.1."""
    return External(Kind.INJECT, _pair("reset_midway", client, server), "reset_midway")


def stale_dns(client: str, server: str, seconds: float = 60.0) -> External:
    """For so long, new connections of the client find nobody in the place of the server.  All but actors."""
    args = {"seconds": _seconds("stale_dns", seconds, 0.001)}
    return External(Kind.INJECT, _pair("stale_dns", client, server), "stale_dns", args)


def power_loss(node: str) -> External:
    """A crash after which the files hold what was synced with `fsync`, and nothing else.  All but actors."""
    return External(Kind.INJECT, _nodes("power_loss", node), "power_loss")


def torn_write(node: str) -> External:
    """A power loss that leaves a part of what was written since the last `fsync`.  All but actors."""
    return External(Kind.INJECT, _nodes("torn_write", node), "torn_write")


def time_passes(node: str, seconds: float) -> External:
    """The timers due within so many seconds fire in one event, in their order.  Services.

    Under `free` timers those of the node, otherwise those of all.  It ends early where a message must arrive
    first.  Raises UsageError for no number of seconds.
    """
    args = {"seconds": _seconds("time_passes", seconds, 0.0)}
    return External(Kind.INJECT, _nodes("time_passes", node), TIME_PASSES, args)


def skew(node: str, seconds: float = 3600.0, *, monotonic: bool = False) -> External:
    """The wall clock of a node jumps by `seconds`, back if they are negative.  Services, processes.

    monotonic: the clock of timers and of `time.monotonic` jumps instead; one that would run back stands still
    for so long, as after a suspended machine.  Services.
    """
    args: dict[str, Any] = {"seconds": _seconds("skew", seconds, -SECONDS_MAX)}
    if _flag("skew", "monotonic", monotonic):
        args["clock"] = "monotonic"
    return External(Kind.INJECT, _nodes("skew", node), "skew", args)


def pause(node: str, seconds: float = 0.0) -> External:
    """A node takes no steps while time passes, as if it were suspended, until `resume`.

    seconds: where timers are `free`, the whole pause in one event, without a `resume`: the clock of the node
    has moved on, and what arrives next is late.  Services, programs, processes.
    """
    given = _seconds("pause", seconds, 0.0)
    args = {"seconds": given} if given else None
    return External(Kind.INJECT, _nodes("pause", node), "pause", args)


def resume(node: str) -> External:
    """A paused node goes on.  Services, programs, processes; enabled while it is paused."""
    return External(Kind.INJECT, _nodes("resume", node), "resume")


def interrupt(node: str, turns: int = 1, *, workers: int = 0) -> External:
    """The next event of a node stops after so many turns of its event loop, so that another comes between.

    Services.  In processes the next request stops before its n-th call that others notice, such as `write`,
    and what is returned together with this, such as a crash, happens there.  With `workers`, the next
    connection passes over so many workers of the server instead.
    """
    if type(workers) is not int or workers < 0:
        raise _wrong("interrupt", "workers", "a number from 0 on", workers, "as in workers=1")
    if workers:
        return External(Kind.INJECT, _nodes("interrupt", node), "interrupt", {"workers": workers})
    if type(turns) is not int or turns < 1:
        raise _wrong("interrupt", "turns", "a number from 1 on", turns, "as in turns=2")
    return External(Kind.INJECT, _nodes("interrupt", node), "interrupt", {"turns": turns})


def _nodes(word: str, *names: object) -> tuple[str, ...]:
    for name in names:
        if not isinstance(name, str) or not valid_node_name(name):
            example = f'demi.{word}("n1", "n2")' if len(names) > 1 else f'demi.{word}("n1")'
            raise _wrong(word, "node", "the name of a node", name, f"as in {example}")
    return tuple(str(name) for name in names)


def _pair(word: str, a: object, b: object) -> tuple[str, ...]:
    if a == b:
        raise _wrong(word, "the second node", "another one", b, "a link has two different ends")
    return _nodes(word, a, b)


def _flag(word: str, name: str, given: object) -> bool:
    if not isinstance(given, bool):
        raise _wrong(word, name, "True or False", given, f"as in {name}=True")
    return given


def _seconds(word: str, given: object, least: float) -> float:
    if isinstance(given, bool) or not isinstance(given, int | float):
        raise _wrong(word, "seconds", "a number of seconds", given, "as in seconds=1.5")
    if not least <= given <= SECONDS_MAX:  # false for a NaN
        wanted = f"from {least:g} to {SECONDS_MAX:g}"
        raise _wrong(word, "seconds", wanted, given, "as in seconds=1.5")
    return float(given)


def _wrong(word: str, argument: str, wanted: str, given: object, remedy: str) -> UsageError:
    return UsageError(
        f"{word}: {argument} must be {wanted}, not {given!r}"[:200],
        where=user_line(),
        remedy=remedy,
    )


Nodes = Sequence[str]
Make = Callable[[Draw, Nodes], list[External]]


def _two(draw: Draw, nodes: Nodes) -> tuple[str, str]:
    """The two nodes if there are two, in their order; else any two, in any order."""
    if len(nodes) == 2:
        return nodes[0], nodes[1]
    first = draw.choice(nodes)
    return first, draw.choice([name for name in nodes if name != first])


def _at_node(*made: Callable[[str], External]) -> Make:
    """A fault of one node, and what ends it."""

    def make(draw: Draw, nodes: Nodes) -> list[External]:
        node = draw.choice(nodes)
        return [one(node) for one in made]

    return make


def _disk(fault: str) -> Make:
    """Writes fail for a while."""
    return _at_node(lambda node: input(node, fault), lambda node: input(node, "disk_works"))


DELAYS = (1.0, 10.0, 60.0)  # shorter and longer than the timeouts of most programs


def _delay(draw: Draw, nodes: Nodes) -> list[External]:
    return [delay(*_two(draw, nodes), seconds=draw.choice(DELAYS))]


SKEWS = (3600.0, -3600.0, 60.0, -60.0, 1.5, -1.5, 0.05, -0.05)
"""Wrong time zones, clocks that are set, and what a clock is off between two corrections."""


def _skew(draw: Draw, nodes: Nodes) -> list[External]:
    return [skew(draw.choice(nodes), seconds=draw.choice(SKEWS))]


def _interrupt(draw: Draw, nodes: Nodes) -> list[External]:
    return [interrupt(draw.choice(nodes), draw.integer(1, 4))]


def _interrupt_request(draw: Draw, nodes: Nodes) -> list[External]:
    """One of the first calls as often as one of many.  A group, so that it waits for a request."""
    one = interrupt(draw.choice(nodes), draw.integer(1, 2 ** draw.integer(1, 5)))
    return [replace(one, group=f"interrupt#{draw.number + 1}")]


def _cut(draw: Draw, nodes: Nodes) -> list[External]:
    a, b = sorted(_two(draw, nodes), key=nodes.index)  # both directions: one name for one link
    return [cut(a, b), heal(a, b)]


def _cut_one_way(draw: Draw, nodes: Nodes) -> list[External]:
    a, b = _two(draw, nodes)
    return [cut(a, b, one_way=True), heal(a, b, one_way=True)]


def _on_link(make: Callable[..., External]) -> Make:
    def made(draw: Draw, nodes: Nodes) -> list[External]:
        return [make(*_two(draw, nodes))]

    return made


ALL_WORLDS: dict[str, Make] = {
    "crash": _at_node(crash, restart),
    "crash_stop": _at_node(crash),
    "cut": _cut,
    "cut_one_way": _cut_one_way,
}
MESSAGES: dict[str, Make] = {
    "drop": _on_link(drop),
    "duplicate": _on_link(duplicate),
    "delay": _delay,
}
NODES: dict[str, Make] = {
    "power_loss": _at_node(power_loss, restart),
    "torn_write": _at_node(torn_write, restart),
    "pause": _at_node(pause, resume),
}
REQUESTS: dict[str, Make] = {
    "drop": _on_link(drop),
    "duplicate": _on_link(duplicate),
    "pieces": _on_link(pieces),
    "refuse": _on_link(refuse),
    "delay": _delay,
    **{
        made.__name__: _on_link(made)
        for made in (fail_before, fail_after, wrong_status, slow_body, reset_midway, stale_dns)
    },
}  # fmt: skip
"""What happens to a message of programs on its way."""
PROGRAMS: dict[str, Make] = {**NODES, **REQUESTS, "interrupt": _interrupt}
SERVICES: dict[str, Make] = {**PROGRAMS, "skew": _skew}
PROCESSES: dict[str, Make] = {
    **PROGRAMS,
    "skew": _skew,
    "interrupt": _interrupt_request,
    "disk_full": _disk("disk_full"),
    "disk_error": _disk("disk_error"),
}
ON_LINKS = frozenset({"cut", "cut_one_way", *MESSAGES, *REQUESTS})
"""The faults that need two nodes."""
AT_MESSAGES = ON_LINKS - {"cut", "cut_one_way", "stale_dns"}
"""Those that happen to a message on its way."""


OTHER_NAMES = {
    "partition": "cut", "disconnect": "cut", "network": "cut",
    "kill": "crash", "restart": "crash", "stop": "crash_stop",
    "lose": "drop", "loss": "drop", "latency": "delay", "slow": "delay", "timeout": "delay",
    "repeat": "duplicate", "clock": "skew", "error": "fail_before", "dns": "stale_dns",
}  # fmt: skip
"""What others call these faults."""


def fitting(
    word: str, make: Make, nodes: Nodes, directed: bool
) -> Callable[[Draw], list[External]]:
    """What draws one fault among these nodes.  directed: of two, the first is the sender or client.

    Else it goes in both directions, and where there is traffic: see `External.among`.
    """
    if directed or word not in ON_LINKS or (word == "cut" and len(nodes) == 2):
        return lambda draw: make(draw, nodes)
    among = tuple(nodes) if word in AT_MESSAGES or len(nodes) > 2 else ()

    def made(draw: Draw) -> list[External]:
        ends = nodes[::-1] if len(nodes) == 2 and draw.boolean() else nodes
        return [replace(one, among=among) for one in make(draw, ends)]

    return made


ENDS = {"resume": "pause", "disk_works": "disk_full", "time_passes": "interrupt"}
"""Events that only worlds with that fault know."""


def impossible(
    event: External, what: str, names: Nodes, faults: Collection[str], inputs: Iterable[str]
) -> tuple[str, str] | None:
    """Why an event can never happen, and what to do; None where it can.

    what: the kind of system, with these nodes, faults and inputs.
    """
    for name in event.nodes:
        if name not in names:
            return f"{event.stem} names no node: there is no {name!r}", nearest(name, names)
    word = event.label if event.kind == Kind.INJECT else event.kind.name.lower()
    if event.kind == Kind.INJECT and len(event.nodes) == 1 and word in (known := [*inputs]):
        return None
    if event.kind in (Kind.DROP, Kind.DUPLICATE) or event.kind == Kind.INJECT:
        if ENDS.get(word, word) in faults:
            return None
        if word in {*ALL_WORLDS, *MESSAGES, *SERVICES, *PROCESSES, *ENDS}:
            return f"{what} have no fault {word!r}", nearest(word, faults)
        return f"there is no input {word!r}", nearest(word, known) if known else "declare it first"
    return None
