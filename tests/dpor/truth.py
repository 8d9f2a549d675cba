"""Small systems of actors as functions from states to states, and all that can happen in them.

Nothing here uses demi: it is the other opinion that the answers of `demi explore` are compared with
(`questions.py`).  A state is a value, a step makes a new one, and every state and every order of steps is
gone through, with no reduction but that equal states are looked at once.

A node remembers one word and reacts by a table: (what came, the word it remembers) -> the word from then on,
and what it does.  A word that stays None is not changed, so a node can also pass things on without a trace.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from functools import cache
from typing import NamedTuple
from zlib import crc32

KINDS = (
    "deliver",
    "timer",
    "start",
    "inject",
    "crash",
    "restart",
    "cut",
    "heal",
    "drop",
    "duplicate",
)
Action = tuple[str, ...]
"""send NODE LABEL; arm TIMER; cancel TIMER; raise."""
Reaction = tuple[str | None, tuple[Action, ...]]
Rules = dict[tuple[str, str], Reaction]
"""(label, or !timer, or ^ for the start; the word that is remembered, or * for any) -> what happens."""


class Outside(NamedTuple):
    """What comes from outside once.  one_way: of a cut, from the first node to the second."""

    kind: str
    nodes: tuple[int, ...]
    label: str = ""
    one_way: bool = False


class Property(NamedTuple):
    """What must never be.

    local: node remembers word.  change: it remembers one word after another.  both: two nodes remember words
    at one moment.  rest: the same, when nothing is on its way; busy: when something is.  ever: two nodes have
    remembered words, whenever.
    """

    what: str
    nodes: tuple[int, ...]
    words: tuple[str, ...]


class System(NamedTuple):
    """network: fifo, bag, causal or mailbox."""

    rules: tuple[Rules, ...]
    outside: tuple[Outside, ...]
    network: str
    properties: tuple[Property, ...] = ()


class Limits(NamedTuple):
    """Of one run; None: no limit."""

    steps: int | None = None
    crashes: int | None = None
    drops: int | None = None
    timers: int | None = None
    timers_per_node: int | None = None


class Message(NamedTuple):
    """number: on its channel.  known: the messages that were sent causally before it, as (to, by, number)."""

    to: int
    by: int
    number: int
    label: str
    known: frozenset[tuple[int, int, int]]


Event = tuple[int, int, int, int]
"""As `demi.core.events` orders them: kind, node, peer or place among what was offered, number."""


class State(NamedTuple):
    """words: of each node, None while it is down.  flight: in the order of sending.  armed: (node, timer).

    cut: (by, to).  open: places of what has not come from outside.  sent, armings: how many so far, by
    channel and by timer.  knows: of each node, the messages that it knows to have been sent.
    """

    words: tuple[str | None, ...]
    flight: tuple[Message, ...]
    armed: frozenset[tuple[int, str]]
    cut: frozenset[tuple[int, int]]
    open: frozenset[int]
    sent: tuple[tuple[tuple[int, int], int], ...] = ()
    armings: tuple[tuple[tuple[int, str], int], ...] = ()
    knows: tuple[frozenset[tuple[int, int, int]], ...] = ()


class Handler:
    """One step in the making: the parts of a state that it may change."""

    def __init__(self, system: System, state: State) -> None:
        self.system = system
        self.words = list(state.words)
        self.flight = list(state.flight)
        self.armed = set(state.armed)
        self.cut, self.open = state.cut, state.open
        self.sent, self.armings = dict(state.sent), dict(state.armings)
        self.knows = list(state.knows)
        self.raised = False

    def state(self) -> State:
        return State(
            tuple(self.words),
            tuple(self.flight),
            frozenset(self.armed),
            self.cut,
            self.open,
            tuple(sorted(self.sent.items())),
            tuple(sorted(self.armings.items())),
            tuple(self.knows),
        )

    def send(self, by: int, to: int, label: str) -> None:
        number = self.sent.get((to, by), 0)
        self.sent[to, by] = number + 1
        known: frozenset[tuple[int, int, int]] = frozenset()
        if self.system.network == "causal":
            known = self.knows[by]
            self.knows[by] |= {(to, by, number)}
        self.flight.append(Message(to, by, number, label, known))

    def stop(self, node: int) -> None:
        self.words[node] = None
        self.armed = {one for one in self.armed if one[0] != node}

    def react(self, node: int, label: str) -> None:
        rules, word = self.system.rules[node], self.words[node]
        assert word is not None
        then, actions = rules.get((label, word), rules.get((label, "*"), (None, ())))
        if then is not None:
            self.words[node] = then
        for what, *args in actions:
            if what == "send":
                self.send(node, int(args[0]), args[1])
            elif what == "arm":
                self.armings[node, args[0]] = self.armings.get((node, args[0]), 0) + 1
                self.armed.add((node, args[0]))
            elif what == "cancel":
                self.armed.discard((node, args[0]))
            else:
                self.stop(node)
                self.raised = True
                return


def initial(system: System) -> State:
    """All nodes have started."""
    nodes = len(system.rules)
    handler = Handler(
        system,
        State(
            ("",) * nodes,
            (),
            frozenset(),
            frozenset(),
            frozenset(range(len(system.outside))),
            (),
            (),
            (frozenset(),) * nodes,
        ),
    )
    for node in range(nodes):
        handler.react(node, "^")
    return handler.state()


def arriving(system: System, state: State) -> Iterator[Message]:
    """The messages that the network may hand over next."""
    flight = state.flight
    for at, one in enumerate(flight):
        before = [other for other in flight[:at] if other.to == one.to]
        if system.network == "fifo":
            held = any(other.by == one.by for other in before)
        elif system.network == "mailbox":
            held = bool(before)
        elif system.network == "causal":
            held = any(
                (other.to, other.by, other.number) in one.known
                for other in flight
                if other.to == one.to
            )
        else:
            held = False
        if not held:
            yield one


def links(one: Outside) -> frozenset[tuple[int, int]]:
    """The directions that a cut or its end names."""
    a, b = one.nodes
    return frozenset([(a, b)] if one.one_way else [(a, b), (b, a)])


def possible(state: State, one: Outside) -> bool:
    """Can this come now?"""
    up = state.words[one.nodes[0]] is not None
    if one.kind in ("inject", "crash"):
        return up
    if one.kind == "restart":
        return not up
    if one.kind == "cut":
        return not links(one) <= state.cut
    if one.kind == "heal":
        return bool(links(one) & state.cut)
    return any((message.by, message.to) == one.nodes for message in state.flight)


def enabled(system: System, state: State) -> list[Event]:
    """What may happen next, sorted."""
    armings = dict(state.armings)
    return sorted(
        [
            *((0, one.to, one.by, one.number) for one in arriving(system, state)),
            *(
                (1, node, crc32(name.encode()), armings[node, name] - 1)
                for node, name in state.armed
            ),
            *(
                (KINDS.index(system.outside[at].kind), system.outside[at].nodes[0], at, 0)
                for at in state.open
                if possible(state, system.outside[at])
            ),
        ]
    )


def step(system: System, state: State, event: Event) -> tuple[State, bool]:
    """The next state, and whether a handler raised."""
    kind, node, peer, _ = event
    handler = Handler(system, state)
    if kind == 0:
        message = next(one for one in state.flight if (one.to, one.by, one.number) == event[1:])
        handler.flight.remove(message)
        if state.words[node] is not None and (peer, node) not in state.cut:
            if system.network == "causal":
                handler.knows[node] |= message.known | {event[1:]}
            handler.react(node, message.label)
    elif kind == 1:
        name = next(name for at, name in state.armed if at == node and crc32(name.encode()) == peer)
        handler.armed.discard((node, name))
        handler.react(node, "!" + name)
    else:
        one = system.outside[peer]
        handler.open -= {peer}
        _comes(handler, one)
    return handler.state(), handler.raised


def _comes(handler: Handler, one: Outside) -> None:
    """What the outside does."""
    node = one.nodes[0]
    if one.kind == "inject":
        handler.react(node, one.label)
    elif one.kind == "crash":
        handler.stop(node)
    elif one.kind == "restart":
        handler.words[node] = ""
        handler.react(node, "^")
    elif one.kind == "cut":
        handler.cut |= links(one)
    elif one.kind == "heal":
        handler.cut -= links(one)
    else:
        oldest = next(
            message for message in handler.flight if (message.by, message.to) == one.nodes
        )
        if one.kind == "drop":
            handler.flight.remove(oldest)
        else:
            handler.send(oldest.by, oldest.to, oldest.label)


# ---- limits


class Used(NamedTuple):
    """What a run has used up of its limits, as far as they are set."""

    crashes: int = 0
    drops: int = 0
    timers: int = 0
    per_node: tuple[int, ...] = ()


def limited(limits: Limits, used: Used, event: Event) -> str:
    """The limit that keeps an event from happening; "" for none."""
    word = KINDS[event[0]]
    for kind, name in (("crash", "crashes"), ("drop", "drops"), ("timer", "timers")):
        most = getattr(limits, name)
        if word == kind and most is not None and getattr(used, name) >= most:
            return name
    most = limits.timers_per_node
    if word == "timer" and most is not None and used.per_node[event[1]] >= most:
        return "timers_per_node"
    return ""


def use(limits: Limits, used: Used, event: Event) -> Used:
    word = KINDS[event[0]]
    if word == "crash" and limits.crashes is not None:
        return used._replace(crashes=used.crashes + 1)
    if word == "drop" and limits.drops is not None:
        return used._replace(drops=used.drops + 1)
    if word == "timer":
        per_node = list(used.per_node)
        if limits.timers_per_node is not None:
            per_node[event[1]] += 1
        return used._replace(
            timers=used.timers + (limits.timers is not None), per_node=tuple(per_node)
        )
    return used


# ---- properties

Memory = frozenset[tuple[int, str]]
"""Which words nodes have ever remembered, for the properties that ask."""


def remembered(system: System, memory: Memory, state: State) -> Memory:
    if not any(one.what == "ever" for one in system.properties):
        return memory
    return memory | {(node, word) for node, word in enumerate(state.words) if word is not None}


def broken(
    system: System, before: State | None, state: State, memory: Memory, raised: bool
) -> str | None:
    """The first property that does not hold: "crash", or its number as a text.  memory: with this state."""
    if raised:
        return "crash"
    quiet = not state.armed and not state.flight
    for number, (what, nodes, words) in enumerate(system.properties):
        now = all(state.words[node] == word for node, word in zip(nodes, words, strict=False))
        if what == "change":
            node = nodes[0]
            wrong = before is not None and (before.words[node], state.words[node]) == words
        elif what == "ever":
            wrong = set(zip(nodes, words, strict=True)) <= memory
        elif what == "rest":
            wrong = now and quiet
        elif what == "busy":
            wrong = now and not quiet
        else:
            wrong = now
        if wrong:
            return str(number)
    return None


# ---- everything that can happen


class Truth(NamedTuple):
    """ends: what the nodes remember at the end of a run.  broken: what can be the first to break in a run.

    limits: those that kept something from happening.  states: different ones.  runs: how many orders there
    are, up to a limit.  whole: False where there was too much to go through.
    """

    ends: frozenset[tuple[str | None, ...]]
    broken: frozenset[str]
    limits: frozenset[str]
    states: int
    runs: int
    whole: bool = True


STATES_MAX = 500
RUNS_MAX = 1_000


def look(system: System, limits: Limits) -> Truth:
    """Go through every state within the limits."""
    start = initial(system)
    memory = remembered(system, frozenset(), start)
    first = broken(system, None, start, memory, False)
    none = Used(per_node=(0,) * len(system.rules))
    if first is not None:
        return Truth(frozenset(), frozenset([first]), frozenset(), 1, 1)
    begin = (start, memory, none, 0)
    ends, found, held = set(), set(), set()
    alike = {_alike(system, start, none)}
    following: dict[object, list[object]] = {begin: []}
    waiting = deque([begin])
    while waiting:
        here = waiting.popleft()
        state, memory, used, depth = here
        events = []
        for event in enabled(system, state):
            name = limited(limits, used, event)
            if name:
                held.add(name)
            else:
                events.append(event)
        if events and depth == limits.steps:
            held.add("steps")
            events = []
        if not events:
            ends.add(state.words)
        for event in events:
            now, raised = step(system, state, event)
            known = remembered(system, memory, now)
            if system.properties:
                wrong = broken(system, state, now, known, raised)
                if wrong is not None:
                    found.add(wrong)
                    continue
            later = 0 if limits.steps is None else depth + 1
            there = (now, known, use(limits, used, event), later)
            following[here].append(there)
            if there not in following:
                if len(following) >= STATES_MAX:
                    return Truth(frozenset(), frozenset(), frozenset(), 0, 0, whole=False)
                following[there] = []
                alike.add(_alike(system, now, there[2]))
                waiting.append(there)
    return Truth(
        frozenset(ends), frozenset(found), frozenset(held), len(alike), _runs(begin, following)
    )


def _runs(begin: object, following: dict[object, list[object]]) -> int:
    """How many orders of steps there are."""

    @cache
    def below(state: object) -> int:
        return sum(map(below, following[state])) if following[state] else 1

    return below(begin)


def _alike(system: System, state: State, used: Used) -> object:
    """What is equal in states from which a run goes on alike."""
    flight = state.flight

    def pending(known: frozenset[tuple[int, int, int]]) -> tuple[tuple[int, int], ...]:
        """Of those messages, the channels of the ones that are on their way."""
        return tuple(sorted((one.to, one.by) for one in flight if one[:3] in known))

    channels = sorted({(one.to, one.by) for one in flight})
    order: object = ()
    if system.network == "mailbox":
        order = [
            tuple(one.by for one in flight if one.to == node) for node in range(len(state.words))
        ]
    elif system.network == "causal":
        order = [pending(known) for known in state.knows]
    contents = [
        (
            channel,
            [(one.label, pending(one.known)) for one in flight if (one.to, one.by) == channel],
        )
        for channel in channels
    ]
    outside = sorted(map(repr, (system.outside[at] for at in state.open)))
    return repr(
        (state.words, contents, order, sorted(state.armed), sorted(state.cut), outside, used)
    )


# ---- with a bound on delays


def delayed(system: System, delays: int) -> Truth | None:
    """All schedules with at most so many delays, over a queue whose head a delay moves to the end.

    None where there are too many.
    """
    ends, found, runs = set(), set(), 0
    start = initial(system)
    memory = remembered(system, frozenset(), start)
    first = broken(system, None, start, memory, False)
    if first is not None:
        return Truth(frozenset(), frozenset([first]), frozenset(), 0, 0)
    held = False
    waiting: list[tuple[State, Memory, tuple[Event, ...], int]] = [(start, memory, (), delays)]
    while waiting:
        state, memory, queue, left = waiting.pop()
        now = enabled(system, state)
        order = [one for one in queue if one in now]
        order += [one for one in now if one not in order]
        held |= len(order) - 1 > left
        if not order:
            runs += 1
            ends.add(state.words)
        for spent, event in enumerate(order[: left + 1]):
            then, raised = step(system, state, event)
            known = remembered(system, memory, then)
            wrong = broken(system, state, then, known, raised) if system.properties else None
            if wrong is not None:
                found.add(wrong)
                continue
            rest = (*order[spent + 1 :], *order[:spent])
            waiting.append((then, known, rest, left - spent))
        if runs > RUNS_MAX:
            return None
    limits = frozenset(["delays"] if held else [])
    return Truth(frozenset(ends), frozenset(found), limits, 0, runs)
