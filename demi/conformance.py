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
from demi.confinement.scope import confinable
from demi.core.errors import TraceError
from demi.core.events import Event
from demi.core.invariant import View
from demi.core.same_failure import is_same_violation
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


@confinable
def check_target(target: Target | TargetBuilder, *, bug: str = "", runs: int = RUNS) -> None:
    """Check that a target builds and runs deterministically, and that its traces replay strictly.

    Args:
        bug: One of its named bugs, or "" for its defaults.
        runs: How many seeds to try.
    """
    resolved = as_target(target)
    assert resolved is not None, f"{target!r} is no target"
    config = configure(resolved, bug)
    profile = resolved.profile(config)
    plan = FuzzPlan(profile, profile.strategy, seed=1, steps=profile.steps)
    subject = Subject(resolved, config)
    again = Subject(resolved, config)
    try:
        for number in range(runs):
            trace = record_run(subject, plan, number)
            assert trace == record_run(again, plan, number), (
                f"{resolved.name}: two runs of seed {plan.seed + number} differ; see: demi check"
            )
            assert loads(encode(trace)) == trace, (
                f"{resolved.name}: its trace differs after being saved and loaded"
            )
            difference = replay(again, trace, exact=True).divergence
            assert difference is None, f"{resolved.name}: its trace does not replay: {difference}"
    finally:
        subject.world.close()
        again.world.close()


def check_strategy(make: MakeStrategy) -> None:
    """Check that a strategy chooses only enabled events, modifies no arguments and is deterministic."""
    subject = _small_system()
    profile = subject.target.profile(subject.config)
    runs = []
    for seed in (1, 1, 2):
        program = generate(profile, subject.world.names, seed)
        checked = _Checked(make(profile, 3))
        choices = Choices(subject.world)
        execute(subject, checked, seed, program=program, steps=profile.steps, observer=choices)
        runs.append(list(choices.taken))
    assert runs[0] == runs[1], "a strategy must make the same choices for the same seed"
    assert runs[0] or runs[2], "a strategy must choose an event when one is enabled"


class _Checked:
    """A wrapper that asserts that another strategy's choices are valid."""

    offers = False

    def __init__(self, inner: Strategy) -> None:
        self._inner = inner
        self.name = inner.name
        self.offers = inner.offers

    def begin(self, world: World, seed: int, boot: Step) -> bool:
        """Start a run of the wrapped strategy."""
        self._world = world
        return self._inner.begin(world, seed, boot)

    def choose(self, enabled: Sequence[Event], last: Step | None) -> Event | None:
        """Ask the wrapped strategy for an event, and assert that it is enabled."""
        before = list(enabled)
        chosen = self._inner.choose(enabled, last)
        assert list(enabled) == before, "choosing changes nothing"
        assert chosen is None or chosen in before, f"{chosen} is not enabled"
        return chosen

    def draw(self, kind: str, bound: int) -> int:
        """Ask the wrapped strategy for a random number, and assert that it is in range."""
        drawn = self._inner.draw(kind, bound)
        assert 0 <= drawn < bound, f"{drawn} is no number below {bound}"
        return drawn


def check_pass(work: Pass) -> None:
    """Check that a minimizer pass keeps the violation, never enlarges a run and is deterministic."""
    subject, trace = _violating_run()
    pipeline = Pipeline("one pass", once={"pass": work})
    small = minimize(subject, trace, pipeline=pipeline).trace
    assert small.violation is not None and trace.violation is not None
    is_same = is_same_violation(trace.violation, small.violation)
    assert is_same, "another violation is shown"
    assert len(small) <= len(trace), f"{len(trace)} events became {len(small)}"
    assert small == minimize(subject, trace, pipeline=pipeline).trace, "a pass repeats"


def check_exporter(written: Format) -> None:
    """Check that an exporter is deterministic, and that its output ends with a newline."""
    _, trace = _violating_run()
    for sample in (trace, replace(trace, entries=(), footer=None)):
        text = written.write(Source(sample, "a.jsonl"))
        assert text == written.write(Source(sample, "a.jsonl")), (
            "an exporter must write the same text each time"
        )
        assert text.endswith("\n"), "an export must end with a newline"


def check_importer(read: Importer, samples: Sequence[str]) -> None:
    """Check that an importer is deterministic and causally ordered, and handles truncated files.

    `samples` are the texts of complete recordings.
    """
    for text in samples:
        trace = as_trace(read.read(text), "a", "sample")
        assert trace == as_trace(read.read(text), "a", "sample"), "an importer repeats"
        assert loads(encode(trace)) == trace, (
            "an imported trace must be unchanged after being saved and loaded"
        )
        seen: set[str] = set()
        for entry in trace:
            assert entry.cause in ("", *seen), f"{entry.id} stands before its cause {entry.cause}"
            seen.add(entry.id)
        for cut in range(0, len(text), max(1, len(text) // CUTS)):
            with contextlib.suppress(TraceError):
                as_trace(read.read(text[:cut]), "a", "sample")


def check_framing(make: MakeDecoder, samples: Sequence[bytes]) -> None:
    """Check that a framing finds the same messages however the bytes are split, and loses none.

    `samples` are streams of complete messages, as one side of a connection would send them.
    """
    for data in samples:
        whole = _frames(make, [data])
        assert b"".join(frame.data for frame in whole) == data, "a framing must keep every byte"
        assert all(frame.label for frame in whole), "every message must have a label"
        for cut in range(1, len(data)):
            parts = _frames(make, [data[:cut], data[cut:]])
            assert parts == whole, f"a send that ends after {cut} bytes changes the messages"


def _frames(make: MakeDecoder, sends: Sequence[bytes]) -> list[Frame]:
    """Feed the chunks to a new decoder, and return its frames. Asserts that no bytes remain."""
    decoder = make()
    found = [frame for data in sends for frame in decoder.feed(data)]
    rest = decoder.rest()
    assert not rest, f"{len(rest)} bytes are left over after whole messages"
    return found


# ---- the small system: two clients race for one unit of stock


class _Stock(Node):
    """A sample stock service with a check-then-act race, which can sell its one unit twice."""

    def __init__(self) -> None:
        self.left = 1
        self.sold = 0

    def on_message(self, ctx: Context, sender: str, msg: str) -> None:
        """Answer an availability query, or sell a unit."""
        if msg == "ask":
            ctx.send(sender, "yes" if self.left else "no")
        elif msg == "buy":
            self.left -= 1
            self.sold += 1


class _Buyer(Node):
    """A sample buyer, which asks whether a unit is available and then buys it."""

    def on_message(self, ctx: Context, sender: str, msg: str) -> None:
        """Ask the stock service when started, and buy if it says yes."""
        if msg != "no":
            ctx.send("stock", "ask" if msg == "go" else "buy")


def _small_system() -> Subject:
    """Build the small racy system on which strategies, passes and exporters are checked."""
    built = actors("stock", {"stock": _Stock, "a": _Buyer, "b": _Buyer}, items=(2, 6), steps=60)

    @built.input("a", "b")
    def go() -> str:
        """Start a purchase."""
        return "go"

    @built.invariant
    def one_sale(view: View) -> str | None:
        """One unit is sold once."""
        return "sold twice" if view["stock"].sold > 1 else None

    target = as_target(built)
    assert target is not None  # a builder always makes one
    return Subject(target, configure(target))


def _violating_run() -> tuple[Subject, Trace]:
    """Return the sample system and a trace of it that ends in a violation."""
    subject = _small_system()
    profile = subject.target.profile(subject.config)
    plan = FuzzPlan(profile, profile.strategy, seed=1, steps=profile.steps)
    number = next(i for i in range(HUNT_MAX) if one_run(subject, plan, i).violation)
    return subject, record_run(subject, plan, number)
