"""Random questions to `explore`, and what `truth.py` says to them.

    python -m tests.dpor.questions 20000 -j 2        # so many at least, from seed 0, by two processes
    python -m tests.dpor.questions 1 --seed 114      # one again

A question is a small random system, a network model, limits, an algorithm, and what is asked: where runs
end, or what can be the first to break.  One that is too large for plain enumeration is passed over.
"""

from __future__ import annotations

import argparse
import random
import sys
import time
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial
from itertools import count
from multiprocessing import Pool
from typing import Any, NamedTuple

import demi
from demi.core.events import External, Kind, Program, number
from demi.core.invariant import Detail, Memory, View
from demi.dpor.bounds import Bounds
from demi.dpor.explore import explore
from demi.dpor.result import Result
from demi.scheduler.execute import Subject, record

from .truth import (
    RUNS_MAX,
    Action,
    Limits,
    Outside,
    Property,
    Reaction,
    Rules,
    System,
    Truth,
    delayed,
    look,
)

NAMES = ("A", "B", "C")
LABELS = ("a", "b", "c", "d")
NETWORKS = ("fifo", "bag", "causal", "mailbox")
CLASSES = ("source", "optimal", "classic")
ALGORITHMS = ("auto", "naive", "stateful", "delays", *CLASSES)


# ---- drawing


def system(draw: random.Random, properties: bool) -> System:
    """Two or three nodes that react to what comes with messages of later labels, so that runs end."""
    nodes = draw.choice([2, 2, 3])
    timers, faults = draw.random() < 0.35, draw.random() < 0.5
    rules = tuple([_rules(draw, nodes, timers, properties) for _ in range(nodes)])
    outside = [
        Outside("inject", (draw.randrange(nodes),), draw.choice(LABELS[:2]))
        for _ in range(draw.choice([1, 2, 2, 3]))
    ]
    if faults:
        outside += _faults(draw, nodes)
    asked = (
        tuple([_property(draw, nodes) for _ in range(draw.choice([1, 2, 3]))]) if properties else ()
    )
    return System(rules, tuple(outside), draw.choice(NETWORKS), asked)


def _rules(draw: random.Random, nodes: int, timers: bool, crashes: bool) -> Rules:
    rules: Rules = {}
    if draw.random() < 0.3:
        rules["^", "*"] = _reaction(draw, "a", nodes, timers, False)
    for label in (*LABELS, *(["!t", "!u"] if timers else [])):
        for word in ("*", "", *LABELS[:2]):
            if draw.random() < (0.8 if word == "*" else 0.15):
                rules[label, word] = _reaction(draw, label, nodes, timers, crashes)
    return rules


def _reaction(draw: random.Random, label: str, nodes: int, timers: bool, crashes: bool) -> Reaction:
    word = None if draw.random() < 0.35 else draw.choice([label[-1], label[-1], *LABELS])
    later = ["c", "d"] if label[0] == "!" else [one for one in LABELS if one > label]
    actions: list[Action] = []
    for _ in range(draw.choice([0, 1, 1, 2]) if later else 0):
        if timers and label in LABELS[:2] and draw.random() < 0.4:
            actions.append((draw.choice(["arm", "arm", "cancel"]), draw.choice("tu")))
        else:
            actions.append(("send", str(draw.randrange(nodes)), draw.choice(later)))
    if crashes and draw.random() < 0.03:
        actions.append(("raise",))
    return word, tuple(actions)


def _faults(draw: random.Random, nodes: int) -> list[Outside]:
    a, b = draw.sample(range(nodes), 2)
    one_way = draw.random() < 0.3
    return draw.choice(
        [
            [Outside("crash", (a,)), Outside("restart", (a,))],
            [Outside("crash", (a,))],
            [Outside("crash", (a,)), Outside("crash", (b,))],
            [Outside("cut", (a, b), "", one_way), Outside("heal", (a, b), "", one_way)],
            [Outside("cut", (a, b), "", one_way)],
            [Outside("drop", (a, b))],
            [Outside("duplicate", (a, b))],
            [Outside("drop", (a, b)), Outside("drop", (b, a))],
        ]
    )


def _property(draw: random.Random, nodes: int) -> Property:
    what = draw.choice(["local", "local", "change", "both", "rest", "rest", "busy", "ever"])
    two = tuple(draw.sample(range(nodes), 2))
    words = (draw.choice(LABELS), draw.choice(["", *LABELS]))
    if what in ("local", "busy"):
        return Property(what, two[:1], words[:1])
    if what == "change":
        return Property(what, two[:1], tuple(draw.sample(LABELS, 2)))
    return Property(what, two, words)


def limits(draw: random.Random) -> Limits:
    """Often none."""
    if draw.random() < 0.5:
        return Limits()
    return Limits(
        steps=draw.choice([None, None, 0, 2, 3, 4, 5]),
        crashes=draw.choice([None, 0, 1]),
        drops=draw.choice([None, 0, 1]),
        timers=draw.choice([None, 0, 1, 2]),
        timers_per_node=draw.choice([None, None, 0, 1]),
    )


# ---- the same system for demi


class Actor(demi.Node):
    """A node of a `System`."""

    def __init__(self, rules: Rules) -> None:
        self.rules, self.word = rules, ""

    def snapshot(self) -> Any:
        return self.rules, self.word

    def restore(self, saved: Any) -> None:
        self.rules, self.word = saved

    def on_start(self, ctx: demi.Context) -> None:
        self.react(ctx, "^")

    def on_message(self, ctx: demi.Context, sender: str, msg: Any) -> None:
        self.react(ctx, msg[0])

    def on_timer(self, ctx: demi.Context, name: str) -> None:
        self.react(ctx, "!" + name)

    def react(self, ctx: demi.Context, label: str) -> None:
        then, actions = self.rules.get((label, self.word), self.rules.get((label, "*"), (None, ())))
        self.word = self.word if then is None else then
        for what, *args in actions:
            if what == "send":
                ctx.send(NAMES[int(args[0])], (args[1],))
            elif what == "arm":
                ctx.set_timer(args[0], 1.0)
            elif what == "cancel":
                ctx.cancel_timer(args[0])
            else:
                raise RuntimeError(label)


class Shown(NamedTuple):
    word: str


@dataclass(frozen=True)
class Ever:
    """Two nodes have remembered two words, whenever: any order of independent steps shows it."""

    name: str
    nodes: tuple[int, ...]
    words: tuple[str, ...]
    doc: str = ""
    local: bool = True

    def start(self) -> Memory:
        return frozenset()

    def check(self, view: View, memory: Memory) -> tuple[Memory, Detail | None]:
        now = {(node, view.state(node).word) for node in view.touched if view.state(node)}
        memory |= now & set(zip(self.nodes, self.words, strict=True))
        return memory, Detail((), "ever") if len(memory) == len(self.nodes) else None


def target_of(asked: System) -> demi.Target:
    """As a user would write it."""
    nodes = {
        name: (lambda rules=rules: Actor(rules))
        for name, rules in zip(NAMES, asked.rules, strict=False)
    }
    made = demi.actors("small", nodes, network=asked.network)

    @made.observe
    def shown(node: Actor) -> Shown:
        return Shown(node.word)

    @made.input
    def a() -> tuple[str]:
        return ("a",)

    @made.input
    def b() -> tuple[str]:
        return ("b",)

    for at, one in enumerate(asked.properties):
        _declare(made, f"P{at}", one)
    target: demi.Target = made.target
    return target


def _declare(made: Any, name: str, one: Property) -> None:
    what, nodes, words = one

    def now(view: View) -> bool:
        seen = [view.state(node) for node in nodes]
        return all(x is not None and x.word == word for x, word in zip(seen, words, strict=False))

    if what == "local":
        made.invariant(name=name, local=True)(lambda view: "local" if now(view) else None)
    elif what == "change":
        made.transition(name=name)(
            lambda before, after: (
                "change"
                if (before.name, before.word, after.word) == (NAMES[nodes[0]], *words)
                else None
            )
        )
    elif what == "both":
        made.invariant(name=name)(lambda view: "both" if now(view) else None)
    elif what == "rest":
        made.quiescence(name=name)(lambda view: "rest" if now(view) else None)
    elif what == "busy":
        made.invariant(name=name)(
            lambda view: "busy" if now(view) and not view.quiescent() else None
        )
    else:
        made.check(Ever(name, nodes, words))


def program_of(asked: System) -> Program:
    return Program(
        number(
            External(
                Kind[one.kind.upper()],
                tuple([NAMES[node] for node in one.nodes]),
                one.label,
                one_way=one.one_way,
            )
            for one in asked.outside
        )
    )


# ---- asking


class Question(NamedTuple):
    """each: go on behind a violation.  whole: properties of several nodes at one moment, too (`--global`)."""

    system: System
    limits: Limits
    delays: int | None
    algorithm: str
    each: bool
    whole: bool


def question(seed: int) -> Question:
    draw = random.Random(seed)
    properties = draw.random() < 0.7
    asked, algorithm = system(draw, properties), draw.choice(ALGORITHMS)
    within = Limits() if algorithm == "delays" else limits(draw)
    delays = draw.randrange(4) if algorithm == "delays" else None
    return Question(asked, within, delays, algorithm, draw.random() < 0.7, draw.random() < 0.5)


def truth_of(asked: Question) -> Truth | None:
    """None for what is too large."""
    if asked.delays is not None:
        return delayed(asked.system, asked.delays)
    truth = look(asked.system, asked.limits)
    return truth if truth.whole and truth.runs <= RUNS_MAX else None


def ask(asked: Question) -> tuple[Result, set[tuple[str | None, ...]], list[str]]:
    """What `explore` says, where its runs end, and what its violating runs break when they are recorded."""
    subject = Subject(target_of(asked.system), {})
    ends: set[tuple[str | None, ...]] = set()
    nodes = range(len(asked.system.rules))

    def leaf(space: Any) -> None:
        view = space.world.observe()
        seen = [view.state(node) for node in nodes]
        ends.add(tuple([None if one is None else one.word for one in seen]))

    watched = {} if asked.system.properties or asked.algorithm == "auto" else {"on_leaf": leaf}
    try:
        result = explore(
            subject,
            program_of(asked.system),
            algorithm=asked.algorithm,
            bounds=Bounds(delays=asked.delays, **asked.limits._asdict()),
            keep=0 if asked.each else 1,
            sound_for="global" if asked.whole else "local",
            on_begin=ends.clear,
            **watched,
        )
        again = [
            record(subject, run, 0, strategy="explore").violation for _, run in result.violations
        ]
        return result, ends, [one.fingerprint if one else "" for one in again]
    finally:
        subject.world.close()


def differences(asked: Question, truth: Truth) -> Iterator[str]:
    """What is wrong with the answers of `explore`."""
    result, ends, again = ask(asked)
    found = {one.fingerprint.split("/")[0] for one, _ in result.violations}
    wanted = {one if one == "crash" else f"P{one}" for one in truth.broken}
    if [one.fingerprint for one, _ in result.violations] != again:
        yield f"recorded, the violating runs break {again}"
    if not asked.system.properties:
        if asked.algorithm in ("naive", "delays") and result.executions + result.cut != truth.runs:
            yield f"{result.executions + result.cut} runs, not {truth.runs}"
        if asked.algorithm == "stateful" and result.states != truth.states:
            yield f"{result.states} states, not {truth.states}"
        if asked.algorithm in ("naive", "delays", *CLASSES) and ends != truth.ends:
            yield f"runs end in {ends}, not {set(truth.ends)}"
        if result.limit != ", ".join(sorted(truth.limits)):
            yield f"limited by {result.limit!r}, not by {sorted(truth.limits)}"
    elif not found <= wanted:
        yield f"breaks {found - wanted}, which no run breaks first"
    elif asked.each and result.sound and found != wanted:
        yield f"breaks {found}, not {wanted}"
    elif result.sound and bool(found) != bool(wanted):
        yield f"breaks {found}, and could break {wanted}"


BLOCK = 200  # seeds that a process goes through at a time


class Asked(NamedTuple):
    """What came of a block.  kinds: questions by algorithm.  seconds: of CPU time."""

    kinds: Counter[str]
    wrong: list[str]
    seconds: float


def block(first: int, seeds: int = BLOCK) -> Asked:
    began, kinds, wrong = time.process_time(), Counter[str](), []
    for seed in range(first, first + seeds):
        one = question(seed)
        truth = truth_of(one)
        if truth is not None:
            kinds[one.algorithm] += 1
            where = f"seed {seed}, {one.algorithm}, {one.system.network}"
            wrong += [f"{where}: {text}" for text in differences(one, truth)]
    return Asked(kinds, wrong, time.process_time() - began)


def main() -> None:
    """Ask, and end with 1 if there was a difference."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("count", type=int)
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("-j", type=int, default=1, help="processes")
    options = parser.parse_args()
    kinds, wrong, seconds = Counter[str](), 0, 0.0
    seeds = min(BLOCK, options.count)
    with Pool(options.j) as pool:
        for asked in pool.imap(partial(block, seeds=seeds), count(options.seed, seeds)):
            kinds, seconds = kinds + asked.kinds, seconds + asked.seconds
            wrong += len(asked.wrong)
            print("".join(f"{text}\n" for text in asked.wrong), end="", flush=True)
            if kinds.total() >= options.count:
                break
    by = ", ".join(f"{name} {number:,}" for name, number in sorted(kinds.items()))
    print(f"{kinds.total():,} questions ({by}), {wrong} differences, {seconds:.0f} s of CPU time")
    sys.exit(wrong > 0)


if __name__ == "__main__":
    main()
