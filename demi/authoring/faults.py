"""Constructors of external events, such as `crash("n1")`, and the named faults that targets can draw.

A fault is drawn together with its repair as an atomic group, so the minimizer removes both or neither.
Each constructor says which kinds of target support it; the others reject it with an error.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import replace
from typing import Any

from demi.authoring.inputs import Draw
from demi.core.errors import UsageError, nearest, user_line
from demi.core.events import SILENT, TIME_PASSES, External, Kind, valid_node_name
from demi.core.world import STALL
from demi.interpose.payload import to_json
from demi.machine import damage

SECONDS_MAX = 1e9  # 30 years: more is a mistake in the unit


def input(node: str, label: str, args: object = None) -> External:
    """Return an event that gives `node` the input `label`, with plain JSON `args`. For all targets.

    It is enabled while the node is up. Raises UsageError for arguments of the wrong type.
    """
    if not isinstance(label, str):
        raise _argument_error(
            "input", "label", "a string", label, 'as in demi.input("n1", "add", {"n": 1})'
        )
    if to_json(args) != args:
        raise _argument_error(
            "input", "args", "plain JSON", args, "use lists instead of tuples, and strings as keys"
        )
    return External(Kind.INJECT, _nodes("input", node), label, args)


def start(node: str) -> External:
    """Return an event that starts a node for the first time. For actors with `autostart=False`."""
    return External(Kind.START, _nodes("start", node))


def crash(node: str) -> External:
    """Return an event that crashes a running node, which loses all but its durable state. For all targets."""
    return External(Kind.CRASH, _nodes("crash", node))


def restart(node: str) -> External:
    """Return an event that restarts a crashed node with its durable state. For all targets."""
    return External(Kind.RESTART, _nodes("restart", node))


def cut(a: str, b: str, *, one_way: bool = False, silent: bool = False) -> External:
    """Return an event that cuts the link between two nodes, or with `one_way` only from a to b.

    Actors lose the messages that cross the cut. Services and programs lose their connections, except
    that a one-way or `silent` cut only holds data back until it is healed. Meanwhile `connect` waits, and
    for processes keepalive, `TCP_USER_TIMEOUT` and the limit of retransmissions run as on Linux.
    """
    is_one_way = _check_flag("cut", "one_way", one_way)
    is_silent = _check_flag("cut", "silent", silent)
    args = {SILENT: True} if is_silent and not is_one_way else None
    return External(Kind.CUT, _check_pair("cut", a, b), args=args, one_way=is_one_way)


def heal(a: str, b: str, *, one_way: bool = False) -> External:
    """Return an event that restores a cut link, or with `one_way` only from a to b. For all targets."""
    return External(
        Kind.HEAL, _check_pair("heal", a, b), one_way=_check_flag("heal", "one_way", one_way)
    )


def drop(sender: str, receiver: str) -> External:
    """Return an event that drops the oldest message in flight: any message of actors, or else a datagram."""
    return External(Kind.DROP, _nodes("drop", sender, receiver))


def duplicate(sender: str, receiver: str) -> External:
    """Return an event that duplicates the oldest actor message, request or datagram in flight."""
    return External(Kind.DUPLICATE, _nodes("duplicate", sender, receiver))


def refuse(client: str, server: str) -> External:
    """Return an event that refuses or resets the connection of the oldest request in flight.

    Not for actors.
    """
    return External(Kind.INJECT, _check_pair("refuse", client, server), "refuse")


def delay(client: str, server: str, seconds: float = 1.0) -> External:
    """Return an event that delays the oldest message in flight, and those behind it on its connection.

    `seconds` is virtual time. For all targets; except for services, it affects the whole link.
    """
    args = {"seconds": _check_seconds("delay", seconds, 0.0)}
    return External(Kind.INJECT, _check_pair("delay", client, server), "delay", args)


def pieces(sender: str, receiver: str) -> External:
    """Return an event that splits the oldest message on a connection into two reads. Not for actors."""
    return External(Kind.INJECT, _check_pair("pieces", sender, receiver), "pieces")


def fail_before(client: str, server: str) -> External:
    """Return an event that answers the oldest HTTP/1.1 request in flight with 503, without executing it."""
    return External(Kind.INJECT, _check_pair("fail_before", client, server), "fail_before")


def fail_after(client: str, server: str) -> External:
    """Return an event that replaces the response to an executed HTTP/1.1 request with a 504."""
    return External(Kind.INJECT, _check_pair("fail_after", client, server), "fail_after")


def wrong_status(client: str, server: str, status: int = 500) -> External:
    """Return an event that changes the status of the response to an executed HTTP/1.1 request."""
    if type(status) is not int or not 200 <= status <= 599:
        wanted = "a number from 200 to 599"
        raise _argument_error("wrong_status", "status", wanted, status, "as in status=429")
    args = {"status": status}
    return External(Kind.INJECT, _check_pair("wrong_status", client, server), "wrong_status", args)


def slow_body(client: str, server: str, seconds: float = 10.0) -> External:
    """Return an event that delays the second half of an HTTP/1.1 response by `seconds`."""
    args = {"seconds": _check_seconds("slow_body", seconds, 0.001)}
    return External(Kind.INJECT, _check_pair("slow_body", client, server), "slow_body", args)


def reset_midway(client: str, server: str) -> External:
    """Return an event that resets the connection after the first half of an HTTP/1.1 response."""
    return External(Kind.INJECT, _check_pair("reset_midway", client, server), "reset_midway")


def stale_dns(client: str, server: str, seconds: float = 60.0) -> External:
    """Return an event that makes a client's new connections to a server fail for `seconds`.

    Not for actors.
    """
    args = {"seconds": _check_seconds("stale_dns", seconds, 0.001)}
    return External(Kind.INJECT, _check_pair("stale_dns", client, server), "stale_dns", args)


def power_loss(node: str) -> External:
    """Return a crash after which files contain only what was synced with `fsync`. Not for actors."""
    return External(Kind.INJECT, _nodes("power_loss", node), "power_loss")


def torn_write(node: str) -> External:
    """Return a power loss that keeps part of what was written since the last `fsync`. Not for actors."""
    return External(Kind.INJECT, _nodes("torn_write", node), "torn_write")


def damage_file(node: str, how: str, choice: int = 0) -> External:
    """Return a crash after which one of the files that the node has written is damaged. For processes.

    In a run, this happens to the files of only one node. For any other, it is a plain crash.

    Args:
        how: `truncate` cuts the file off, `flip` changes one bit, and `remove` deletes it.
        choice: Any number from 0 on, which selects the file and the place in it.
    """
    if how not in damage.KINDS:
        wanted = " or ".join(map(repr, damage.KINDS))
        raise _argument_error("damage_file", "how", wanted, how, 'as in how="truncate"')
    if type(choice) is not int or choice < 0:
        raise _argument_error(
            "damage_file", "choice", "a number from 0 on", choice, "as in choice=7"
        )
    args = {"how": how, "choice": choice}
    return External(Kind.INJECT, _nodes("damage_file", node), damage.DAMAGE_FILE, args)


def time_passes(node: str, seconds: float) -> External:
    """Return an event that fires, in order, all timers due within `seconds`. For services.

    Under `free` timers, these are the node's timers; otherwise those of all nodes. It stops early if a
    message must arrive first.
    """
    args = {"seconds": _check_seconds("time_passes", seconds, 0.0)}
    return External(Kind.INJECT, _nodes("time_passes", node), TIME_PASSES, args)


def skew(node: str, seconds: float = 3600.0, *, monotonic: bool = False) -> External:
    """Return an event that shifts a node's wall clock by `seconds`. For services and processes.

    With `monotonic` (services only), the clock of timers and `time.monotonic` jumps instead. That clock
    never runs backwards, so a negative shift stops it for that long.
    """
    args: dict[str, Any] = {"seconds": _check_seconds("skew", seconds, -SECONDS_MAX)}
    if _check_flag("skew", "monotonic", monotonic):
        args["clock"] = "monotonic"
    return External(Kind.INJECT, _nodes("skew", node), "skew", args)


def pause(node: str, seconds: float = 0.0) -> External:
    """Return an event that suspends a node until `resume`, while time passes. Not for actors.

    Under `free` timers, `seconds` makes the whole pause one event, which advances the node's clock.
    """
    given = _check_seconds("pause", seconds, 0.0)
    args = {"seconds": given} if given else None
    return External(Kind.INJECT, _nodes("pause", node), "pause", args)


def resume(node: str) -> External:
    """Return an event that resumes a paused node. Not for actors."""
    return External(Kind.INJECT, _nodes("resume", node), "resume")


def interrupt(node: str, turns: int = 1, *, workers: int = 0) -> External:
    """Return an event that preempts a node's next event, so that another event can come in between.

    A service stops after `turns` turns of its event loop. A process stops its next request before its
    `turns`-th externally visible system call, such as `write`; a fault returned together with this
    event happens there. With `workers`, the next connection skips that many of the server's workers
    instead.
    """
    if type(workers) is not int or workers < 0:
        raise _argument_error(
            "interrupt", "workers", "a number from 0 on", workers, "as in workers=1"
        )
    if workers:
        return External(Kind.INJECT, _nodes("interrupt", node), "interrupt", {"workers": workers})
    if type(turns) is not int or turns < 1:
        raise _argument_error("interrupt", "turns", "a number from 1 on", turns, "as in turns=2")
    return External(Kind.INJECT, _nodes("interrupt", node), "interrupt", {"turns": turns})


def stall(node: str, function: str = "", *, seconds: float) -> External:
    """Make the first thread or goroutine that enters a function within some seconds wait until they end.

    The rest of the process continues. This works for native processes with symbols, and for Go.

    Args:
        node: The node whose program is stalled.
        function: Its symbol. In Go, that is the package's last element and the name, as in
            `raft.(*Raft).dispatchLogs`. By default, any function of the program's own.
        seconds: The virtual seconds after which the stall is over.
    """
    if not isinstance(function, str):
        raise _argument_error(
            "stall",
            "function",
            "a name",
            function,
            'as in demi.stall("n1", "main.serve", seconds=2)',
        )
    args = {"function": function, "seconds": _check_seconds("stall", seconds, 0)}
    return External(Kind.INJECT, _nodes("stall", node), "interrupt", args)


def hold(node: str, line: str, *, visit: int = 1, seconds: float = 0) -> External:
    """Make a thread or goroutine of a process wait before a source line, as `demi test` does.

    The rest of the process continues. A compiled program needs debug information, and a Python
    program needs `demi.processes(..., holds=True)`.

    Args:
        node: The node whose program is held.
        line: The end of the file's path and the line, as in `raft/log.go:120`.
        visit: At which visit of the line, counted from this event on.
        seconds: For how many virtual seconds. With 0, until nothing else can run.
    """
    file, _, number = str(line).rpartition(":")
    example = 'as in demi.hold("n1", "log.go:120", visit=2, seconds=0.5)'
    if not (file and number.isdecimal() and int(number)):
        raise _argument_error("hold", "line", "FILE:LINE", line, example)
    if type(visit) is not int or visit < 1:
        raise _argument_error("hold", "visit", "a number from 1", visit, example)
    args = {"file": file, "line": int(number), "visit": visit}
    if _check_seconds("hold", seconds, 0):
        args["seconds"] = seconds
    return External(Kind.INJECT, _nodes("hold", node), "interrupt", args)


def _nodes(word: str, *names: object) -> tuple[str, ...]:
    """Return the node names as a tuple. Raises UsageError for an invalid one."""
    for name in names:
        if not isinstance(name, str) or not valid_node_name(name):
            example = f'demi.{word}("n1", "n2")' if len(names) > 1 else f'demi.{word}("n1")'
            raise _argument_error(word, "node", "the name of a node", name, f"as in {example}")
    return tuple(str(name) for name in names)


def _check_pair(word: str, a: object, b: object) -> tuple[str, ...]:
    """Return the two ends of a link. Raises UsageError if they are invalid or equal."""
    if a == b:
        raise _argument_error(
            word,
            "the second node",
            "another one",
            b,
            "name two different nodes as the ends of the link",
        )
    return _nodes(word, a, b)


def _check_flag(word: str, name: str, given: object) -> bool:
    """Return a boolean argument. Raises UsageError for any other type."""
    if not isinstance(given, bool):
        raise _argument_error(word, name, "True or False", given, f"as in {name}=True")
    return given


def _check_seconds(word: str, given: object, least: float) -> float:
    """Return a duration as a float. Raises UsageError if it is not a number or is out of range."""
    if isinstance(given, bool) or not isinstance(given, int | float):
        raise _argument_error(word, "seconds", "a number of seconds", given, "as in seconds=1.5")
    if not least <= given <= SECONDS_MAX:  # false for a NaN
        wanted = f"from {least:g} to {SECONDS_MAX:g}"
        raise _argument_error(word, "seconds", wanted, given, "as in seconds=1.5")
    return float(given)


def _argument_error(
    word: str, argument: str, wanted: str, given: object, remedy: str
) -> UsageError:
    """Build the error for an invalid argument of the event constructor `word`."""
    return UsageError(
        f"{word}: {argument} must be {wanted}, not {given!r}"[:200],
        where=user_line(),
        remedy=remedy,
    )


Nodes = Sequence[str]
Make = Callable[[Draw, Nodes], list[External]]


def _choose_two_nodes(draw: Draw, nodes: Nodes) -> tuple[str, str]:
    """Return the two nodes in order if there are exactly two, or else two random different ones."""
    if len(nodes) == 2:
        return nodes[0], nodes[1]
    first = draw.choice(nodes)
    return first, draw.choice([name for name in nodes if name != first])


def _at_node(*made: Callable[[str], External]) -> Make:
    """Return a generator that applies these constructors, a fault and its repair, to a random node."""

    def make(draw: Draw, nodes: Nodes) -> list[External]:
        """Generate the fault and its repair for one random node."""
        node = draw.choice(nodes)
        return [constructor(node) for constructor in made]

    return make


def _disk(fault: str) -> Make:
    """Return a generator of a disk fault and its repair."""
    return _at_node(lambda node: input(node, fault), lambda node: input(node, "disk_works"))


DELAYS = (1.0, 10.0, 60.0)  # shorter and longer than the timeouts of most programs


def _delay(draw: Draw, nodes: Nodes) -> list[External]:
    """Generate a delay of random length on a random link."""
    return [delay(*_choose_two_nodes(draw, nodes), seconds=draw.choice(DELAYS))]


SKEWS = (3600.0, -3600.0, 60.0, -60.0, 1.5, -1.5, 0.05, -0.05)
"""Typical clock errors in seconds: a wrong time zone, a manual change, and drift between corrections."""


def _skew(draw: Draw, nodes: Nodes) -> list[External]:
    """Generate a random clock jump on a random node."""
    return [skew(draw.choice(nodes), seconds=draw.choice(SKEWS))]


def _interrupt(draw: Draw, nodes: Nodes) -> list[External]:
    """Generate an interruption of a random node after one to four turns."""
    return [interrupt(draw.choice(nodes), draw.integer(1, 4))]


def _interrupt_request(draw: Draw, nodes: Nodes) -> list[External]:
    """Generate an interruption of a process's next request, favouring its early system calls."""
    event = interrupt(draw.choice(nodes), draw.integer(1, 2 ** draw.integer(1, 5)))
    return [replace(event, group=f"interrupt#{draw.number + 1}")]


def _stall(draw: Draw, nodes: Nodes) -> list[External]:
    """Generate a stall of random length on a random node."""
    return [stall(draw.choice(nodes), seconds=draw.choice((0.5, 2.0, 8.0)))]


def _damage_file(draw: Draw, nodes: Nodes) -> list[External]:
    """Generate a crash of a random node with some damage, and its restart."""
    node = draw.choice(nodes)
    return [damage_file(node, draw.choice(damage.KINDS), draw.integer(0, 1 << 24)), restart(node)]


def _cut(draw: Draw, nodes: Nodes) -> list[External]:
    """Generate the cut of a random link, and its healing."""
    a, b = sorted(
        _choose_two_nodes(draw, nodes), key=nodes.index
    )  # both directions: one name for one link
    return [cut(a, b), heal(a, b)]


def _cut_of_processes(draw: Draw, nodes: Nodes) -> list[External]:
    """Generate a cut and its healing. Half of them are silent, as real partitions are."""
    begin, end = _cut(draw, nodes)
    return [cut(*begin.nodes, silent=draw.boolean()), end]


def _cut_one_way(draw: Draw, nodes: Nodes) -> list[External]:
    """Generate the one-way cut of a random link, and its healing."""
    a, b = _choose_two_nodes(draw, nodes)
    return [cut(a, b, one_way=True), heal(a, b, one_way=True)]


def _on_link(make: Callable[..., External]) -> Make:
    """Return a generator that applies a fault's constructor to a random link."""

    def generate(draw: Draw, nodes: Nodes) -> list[External]:
        """Generate the fault for one random link."""
        return [make(*_choose_two_nodes(draw, nodes))]

    return generate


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
}
"""The faults that affect a message of real programs while it is in flight."""
PROGRAMS: dict[str, Make] = {**NODES, **REQUESTS, "interrupt": _interrupt}
SERVICES: dict[str, Make] = {**PROGRAMS, "skew": _skew}
PROCESSES: dict[str, Make] = {
    **PROGRAMS,
    "skew": _skew,
    "cut": _cut_of_processes,
    "interrupt": _interrupt_request,
    STALL: _stall,
    "disk_full": _disk("disk_full"),
    "disk_error": _disk("disk_error"),
    damage.DAMAGE_FILE: _damage_file,
}
ON_LINKS = frozenset({"cut", "cut_one_way", *MESSAGES, *REQUESTS})
"""The faults that need two nodes."""
AT_MESSAGES = ON_LINKS - {"cut", "cut_one_way", "stale_dns"}
"""The faults that need a message in flight."""


OTHER_NAMES = {
    "partition": "cut",
    "disconnect": "cut",
    "network": "cut",
    "kill": "crash",
    "restart": "crash",
    "stop": "crash_stop",
    "lose": "drop",
    "loss": "drop",
    "latency": "delay",
    "slow": "delay",
    "timeout": "delay",
    "repeat": "duplicate",
    "clock": "skew",
    "error": "fail_before",
    "dns": "stale_dns",
}
"""Common synonyms of fault names, for suggestions in error messages."""


def fault_generator(
    word: str, make: Make, nodes: Nodes, directed: bool
) -> Callable[[Draw], list[External]]:
    """Return the generator of the fault `word` among these nodes.

    If `directed`, the first of two nodes is the sender. Otherwise a link fault may go in either
    direction, to a link with traffic; see `External.among`.
    """
    if directed or word not in ON_LINKS or (word == "cut" and len(nodes) == 2):
        return lambda draw: make(draw, nodes)
    among = tuple(nodes) if word in AT_MESSAGES or len(nodes) > 2 else ()

    def generate(draw: Draw) -> list[External]:
        """Generate the fault in a random direction, allowing it to move to a link with traffic."""
        ends = nodes[::-1] if len(nodes) == 2 and draw.boolean() else nodes
        return [replace(event, among=among) for event in make(draw, ends)]

    return generate


ENDS = {"resume": "pause", "disk_works": "disk_full", "time_passes": "interrupt"}
"""Events that a world supports only if it supports the corresponding fault."""


def explain_impossible_event(
    event: External, what: str, names: Nodes, faults: Collection[str], inputs: Iterable[str]
) -> tuple[str, str] | None:
    """Return why an event can never happen in this kind of world, with a remedy, or None if it can."""
    for name in event.nodes:
        if name not in names:
            return f"{event.stem} refers to the unknown node {name!r}", nearest(name, names)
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
