"""Conformance tests for plug-ins: a package checks its own target, strategy, pass, format or framing.

    def test_my_strategy() -> None:
        demi.conformance.check_strategy(make_mine)

Each kind keeps a few promises that every engine relies on (the same seed gives the same
bytes, only enabled events are chosen, no byte is lost), and those can be tried on a small system that is
built in, without knowing what the plug-in is good at.

A check raises AssertionError with what was promised and what came; a run that does not repeat raises
DivergenceError, which names the first step that differs.  What passes may still search badly or
write nonsense.  Not here: loading plug-ins by name (`demi/core/target.py`).
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Sequence
from dataclasses import replace

from demi.authoring.builder import TargetBuilder
from demi.authoring.nodes import actors
from demi.core.errors import TraceError
from demi.core.events import Event
from demi.core.invariant import View
from demi.core.target import Profile, Target, as_target, configure
from demi.core.world import Step, World
from demi.export.registry import Format
from demi.export.steps import Source
from demi.fuzzer.plan import FuzzPlan, generate
from demi.fuzzer.record import record_run
from demi.fuzzer.run import one_run
from demi.importers.recording import as_trace
from demi.importers.registry import ImportFormat as Importer
from demi.interpose.actors.node import Context, Node
from demi.interpose.framing.base import Frame, MakeDecoder
from demi.minimizer.driver import minimize
from demi.minimizer.engine import Pass
from demi.minimizer.pipelines.default import Pipeline
from demi.scheduler.execute import Choices, Subject, execute
from demi.scheduler.replay import replay
from demi.scheduler.strategies.base import Strategy
from demi.trace.codec import encode, loads
from demi.trace.model import Trace

RUNS = 3  # of a target, each made twice
CUTS = 50  # places where a recording is cut off
HUNT_MAX = 200  # runs until the small system breaks; it does so in one of about four
MakeStrategy = Callable[[Profile, int], Strategy]


def check_target(target: Target | TargetBuilder, *, bug: str = "", runs: int = RUNS) -> None:
    """A target builds, runs, repeats byte for byte, and its traces replay strictly.

    bug: one of its named bugs, "" for its defaults.  runs: seeds tried.
    """
    one = as_target(target)
    assert one is not None, f"{target!r} is no target"
    config = configure(one, bug)
    profile = one.profile(config)
    plan = FuzzPlan(profile, profile.strategy, seed=1, steps=profile.steps)
    subject, again = Subject(one, config), Subject(one, config)
    try:
        for number in range(runs):
            trace = record_run(subject, plan, number)
            assert trace == record_run(again, plan, number), (
                f"{one.name}: two runs of seed {plan.seed + number} differ; see: demi check"
            )
            assert loads(encode(trace)) == trace, f"{one.name}: a trace changes when it is written"
            difference = replay(again, trace, exact=True).divergence
            assert difference is None, f"{one.name}: its trace does not replay: {difference}"
    finally:
        subject.world.close()
        again.world.close()


def check_strategy(make: MakeStrategy) -> None:
    """A strategy chooses only what is enabled, leaves its arguments alone, and repeats for a seed."""
    subject = _small_system()
    profile = subject.target.profile(subject.config)
    runs = []
    for seed in (1, 1, 2):
        program = generate(profile, subject.world.names, seed)
        checked = _Checked(make(profile, 3))
        choices = Choices(subject.world)
        execute(subject, checked, seed, program=program, steps=profile.steps, observer=choices)
        runs.append(list(choices.taken))
    assert runs[0] == runs[1], "a strategy makes the same choices for the same seed"
    assert runs[0] or runs[2], "a strategy takes an enabled event where there is one"


class _Checked:
    """A strategy between the run and another strategy, which it checks."""

    offers = False

    def __init__(self, inner: Strategy) -> None:
        self._inner = inner
        self.name = inner.name
        self.offers = inner.offers

    def begin(self, world: World, seed: int, boot: Step) -> bool:
        self._world = world
        return self._inner.begin(world, seed, boot)

    def choose(self, enabled: Sequence[Event], last: Step | None) -> Event | None:
        before = list(enabled)
        chosen = self._inner.choose(enabled, last)
        assert list(enabled) == before, "choosing changes nothing"
        assert chosen is None or chosen in before, f"{chosen} is not enabled"
        return chosen

    def draw(self, kind: str, bound: int) -> int:
        drawn = self._inner.draw(kind, bound)
        assert 0 <= drawn < bound, f"{drawn} is no number below {bound}"
        return drawn


def check_pass(work: Pass) -> None:
    """A pass of the minimizer keeps the violation, never makes a run larger, and repeats."""
    subject, trace = _violating()
    pipeline = Pipeline("one pass", once={"pass": work})
    small = minimize(subject, trace, pipeline=pipeline).trace
    assert small.violation is not None and trace.violation is not None
    assert small.violation.fingerprint == trace.violation.fingerprint, "another violation is shown"
    assert len(small) <= len(trace), f"{len(trace)} events became {len(small)}"
    assert small == minimize(subject, trace, pipeline=pipeline).trace, "a pass repeats"


def check_exporter(written: Format) -> None:
    """An exporter writes the same text twice, and ends its last line."""
    _, trace = _violating()
    for one in (trace, replace(trace, entries=(), footer=None)):
        text = written.write(Source(one, "a.jsonl"))
        assert text == written.write(Source(one, "a.jsonl")), (
            "an exporter writes the same text twice"
        )
        assert text.endswith("\n"), "the last line of an export ends"


def check_importer(read: Importer, samples: Sequence[str]) -> None:
    """An importer reads the same trace twice, in an order in which nothing precedes its cause, and of half a
    file either what is there or a TraceError.

    samples: the texts of whole recordings.
    """
    for text in samples:
        trace = as_trace(read.read(text), "a", "sample")
        assert trace == as_trace(read.read(text), "a", "sample"), "an importer repeats"
        assert loads(encode(trace)) == trace, "what is imported is a trace like any other"
        seen: set[str] = set()
        for entry in trace:
            assert entry.cause in ("", *seen), f"{entry.id} stands before its cause {entry.cause}"
            seen.add(entry.id)
        for cut in range(0, len(text), max(1, len(text) // CUTS)):
            with contextlib.suppress(TraceError):
                as_trace(read.read(text[:cut]), "a", "sample")


def check_framing(make: MakeDecoder, samples: Sequence[bytes]) -> None:
    """A framing finds the same messages wherever the sends were cut, and loses no byte.

    samples: streams of whole messages, as one side of a connection would send them.
    """
    for data in samples:
        whole = _frames(make, [data])
        assert b"".join(frame.data for frame in whole) == data, "a framing keeps every byte"
        assert all(frame.label for frame in whole), "every message has a label"
        for cut in range(1, len(data)):
            parts = _frames(make, [data[:cut], data[cut:]])
            assert parts == whole, f"a send that ends after {cut} bytes changes the messages"


def _frames(make: MakeDecoder, sends: Sequence[bytes]) -> list[Frame]:
    decoder = make()
    found = [frame for data in sends for frame in decoder.feed(data)]
    rest = decoder.rest()
    assert not rest, f"{len(rest)} bytes are left over after whole messages"
    return found


# ---- the small system: two clients race for one unit of stock


class _Stock(Node):
    """Sells what it has looked up earlier, so a second order in between sells the same unit."""

    def __init__(self) -> None:
        self.left, self.sold = 1, 0

    def on_message(self, ctx: Context, sender: str, msg: str) -> None:
        if msg == "ask":
            ctx.send(sender, "yes" if self.left else "no")
        elif msg == "buy":
            self.left -= 1
            self.sold += 1


class _Buyer(Node):
    def on_message(self, ctx: Context, sender: str, msg: str) -> None:
        if msg != "no":
            ctx.send("stock", "ask" if msg == "go" else "buy")


def _small_system() -> Subject:
    built = actors("stock", {"stock": _Stock, "a": _Buyer, "b": _Buyer}, items=(2, 6), steps=60)

    @built.input("a", "b")
    def go() -> str:
        return "go"

    @built.invariant
    def one_sale(view: View) -> str | None:
        """One unit is sold once."""
        return "sold twice" if view["stock"].sold > 1 else None

    target = as_target(built)
    assert target is not None  # a builder always makes one
    return Subject(target, configure(target))


def _violating() -> tuple[Subject, Trace]:
    subject = _small_system()
    profile = subject.target.profile(subject.config)
    plan = FuzzPlan(profile, profile.strategy, seed=1, steps=profile.steps)
    number = next(i for i in range(HUNT_MAX) if one_run(subject, plan, i).violation)
    return subject, record_run(subject, plan, number)
