"""Estimate, for each step of a failing run, how often other continuations from there fail too.

The step after which the failure became hard to avoid is the one that decided it. To find it, the run is
repeated up to a step and then continued many times in a random order. These *futures* have no faults,
because a recorded crash would occur in all of them regardless of what came before.

The rates are shares of random orders under the trace's network model, not probabilities in production.
The largest of many differences is partly luck, so a difference is sampled anew before it is reported.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field, replace
from itertools import pairwise
from typing import Any

import msgspec

from demi.core.errors import DivergenceError
from demi.core.events import FIRST_EXTERNAL, Event, External, Program, Wait
from demi.core.same_failure import is_same_violation
from demi.core.world import Step, World
from demi.faults.recognize import is_fault
from demi.minimizer.oracles import Rate
from demi.scheduler.execute import Scripted, Subject, execute
from demi.scheduler.replay import replay
from demi.scheduler.session import Session, SessionMark
from demi.scheduler.strategies.base import Strategy, make_strategy
from demi.trace.model import DECIDES, Trace

FIRST = 24
AGAIN = 72
"""How many futures are sampled for a step, and how many on each side of a jump to confirm it."""
SLOW_FIRST = 4
SLOW_AGAIN = 8
"""The same for targets whose runs take seconds. Only the steps around faults are sampled there."""
JUMP = 0.15
"""The smallest change of the failure rate that counts. 72 futures could not confirm a smaller one."""
SHORT = 40
"""In a trace of up to so many steps, every step is sampled."""
MORE = (30, 100)
"""The least and the most steps by which a future may be longer than the trace."""
MIXED = {
    "mixed",
    "alternating",
    "splits",
    "phases",
    "swarm",
    "random",
    "srcdstfifo",
    "pct",
    "pos",
    "fifo",
}


@dataclass(frozen=True, slots=True)
class DecidingStep:
    """A step, counted from 1, that has changed the failure rate, with fresh samples before and after it."""

    step: int
    event: str
    before: Rate
    after: Rate


@dataclass(slots=True)
class Futures:
    """The sampled failure rates after the steps of a run, and the steps that decide its failure.

    Attributes:
        longest: The step limit of a future.
        rates: The failure rate after each sampled step, with 0 for the start.
        turns: The deciding steps, in order.
        runs: The number of futures.
        complete: Whether the time limit was sufficient.
    """

    longest: int
    rates: dict[int, Rate] = field(default_factory=dict)
    turns: list[DecidingStep] = field(default_factory=list)
    runs: int = 0
    complete: bool = True


class EagerInputStrategy:
    """A strategy that executes each input as soon as it is enabled, and otherwise defers to `inner`."""

    offers = False

    def __init__(self, inner: Strategy) -> None:
        self._inner = inner
        self.name = inner.name
        self.draw = inner.draw

    def begin(self, world: World, seed: int, boot: Step) -> bool:
        """Start a run by initializing the inner strategy."""
        return self._inner.begin(world, seed, boot)

    def choose(self, enabled: Sequence[Event], last: Step | None) -> Event | None:
        """Return the first enabled external event, or else the inner strategy's choice."""
        if enabled and enabled[-1][0] >= FIRST_EXTERNAL:
            return next(event for event in enabled if event[0] >= FIRST_EXTERNAL)
        return self._inner.choose(enabled, last)


class Sampler:
    """Runs random continuations from the steps of a failing run, to measure how often they fail.

    It raises DivergenceError if the run does not replay.
    """

    def __init__(self, subject: Subject, trace: Trace) -> None:
        """Replay the failing trace once to learn its violation, and choose the strategy for the
        continuations. Raise DivergenceError if it does not replay.
        """
        seen = replay(subject, trace)
        if seen.divergence is not None:
            raise DivergenceError(seen.divergence.brief(), remedy=seen.divergence.causes)
        self._subject = subject
        self._trace = trace
        self._choices = seen.choices
        self._wanted = seen.outcome.violation
        self._profile = subject.target.profile(subject.config)
        usual = self._profile.strategy
        self._strategy = "random" if usual in MIXED else usual
        length = len(trace)
        self.found = Futures(length + max(MORE[0], min(MORE[1], length)))
        self._marks: dict[int, SessionMark] = {}

    def rate(self, step: int) -> Rate:
        """Return the failure rate that has been sampled so far after a step."""
        return self.found.rates.get(step, Rate(0, 0))

    def sample(self, step: int, count: int) -> Rate:
        """Run `count` new random continuations from the state after `step`, add them to the totals, and
        return the failure rate of these new ones.
        """
        hits = sum(self._fails(step, self.rate(step).tries + attempt) for attempt in range(count))
        new = Rate(hits, count)
        old = self.rate(step)
        self.found.rates[step] = Rate(old.hits + hits, old.tries + count)
        self.found.runs += count
        return new

    def _fails(self, step: int, number: int) -> bool:
        """Run one random continuation after a step, without the later faults.

        Return whether it shows the same bug.
        """
        if step >= len(self._trace):
            return True
        session = self._session_after(step)
        strategy: Any = EagerInputStrategy(make_strategy(self._strategy, self._profile))
        strategy.begin(session.world, 1_000_003 * (number + 1) + step, Step((0, 0, 0, 0)))
        rest: list[External | Wait] = []  # each input at its recorded step
        for entry in self._trace.entries[step:]:
            if entry.is_external and not is_fault(entry.external()):
                rest.append(entry.external())
            rest.append(Wait(1))
        program = Program(tuple(rest))
        outcome = execute(
            self._subject,
            strategy,
            session.seed,
            program=program,
            steps=self.found.longest,
            session=session,
        )
        found = outcome.violation
        assert self._wanted is not None  # whoever asks has a violation
        return found is not None and is_same_violation(self._wanted, found)

    def _session_after(self, step: int) -> Session:
        """Return a session in the state after step `step`, restored from a checkpoint if there is one."""
        session = self._subject.session(self._trace.header.seed)
        if step in self._marks:
            session.back(self._marks[step])
        elif step:
            choices = Scripted(self._choices[:step])
            execute(self._subject, choices, session.seed, steps=step, session=session)
        else:
            session.start()
        if self._subject.world.capabilities.checkpoint and step not in self._marks:
            self._marks[step] = session.mark()
        return session


def explain(
    subject: Subject, trace: Trace, seconds: float, tell: Callable[[Futures], object]
) -> Futures:
    """Sample the failure rate after the steps for about `seconds`, and find the steps that change it."""
    sampler, end = Sampler(subject, trace), time.monotonic() + seconds
    found, length = sampler.found, len(trace)
    slow = subject.world.capabilities.how != "in process"
    first, again = (SLOW_FIRST, SLOW_AGAIN) if slow else (FIRST, AGAIN)

    def sample_step(step: int, count: int) -> Rate:
        """Sample continuations after a step and report the progress, unless the time is up."""
        if time.monotonic() > end:
            found.complete = False
            return Rate(0, 0)
        new = sampler.sample(step, count)
        tell(found)
        return new

    sample_step(length, first)
    if slow:
        faults = [
            step
            for step, e in enumerate(trace.entries, 1)
            if e.is_external and is_fault(e.external())
        ]
        _sample_each(
            sample_step, first, sorted({0, *faults, *(step - 1 for step in faults)}, reverse=True)
        )
    elif length <= SHORT:
        _sample_each(sample_step, first, range(length - 1, -1, -1))
    else:
        _bisect_rates(sampler, sample_step, first, length)
    asked: set[int] = set()
    while found.complete and (step := _next_change(sampler, asked)):
        asked.add(step)
        before = sample_step(step - 1, again)
        after = sample_step(step, again)
        if before.tries and after.tries and are_disjoint(before, after):
            found.turns.append(DecidingStep(step, trace.entries[step - 1].id, before, after))
    # "Every order fails" needs more evidence than the few samples of a slow target.
    while (
        found.complete and not found.turns and sampler.rate(0).hits == sampler.rate(0).tries < FIRST
    ):
        sample_step(0, 1)
    found.turns.sort(key=lambda turn: turn.step)
    return found


def _next_change(sampler: Sampler, asked: set[int]) -> int:
    """Return the step, among those not in `asked`, across which the sampled failure rate changes most, or
    0 if none changes it enough.

    A step that makes the failure certain counts however small its change is.
    """
    changes = [(0.0, 0)]
    for step, behind in pairwise(sorted(sampler.found.rates)):
        if behind - step == 1 and behind not in asked:
            before = _share(sampler.rate(step))
            after = _share(sampler.rate(behind))
            if abs(after - before) >= JUMP or before < after == 1:
                changes.append((abs(after - before), behind))
    return max(changes)[1]


def are_disjoint(rate: Rate, other: Rate) -> bool:
    """Return whether the confidence intervals of two rates are disjoint."""
    low, high = rate.interval
    lowest, highest = other.interval
    return high < lowest or highest < low


def _sample_each(ask: Callable[[int, int], Rate], count: int, places: Iterable[int]) -> None:
    """Sample `count` continuations after each of the given steps."""
    for step in places:
        ask(step, count)


def _bisect_rates(
    sampler: Sampler, ask: Callable[[int, int], Rate], count: int, length: int
) -> None:
    """Sample backwards at doubling distances until the run rarely fails, then bisect the largest change."""
    back = 1
    while ask(max(0, length - back), count).tries and back < length:
        if _share(sampler.rate(length - back)) <= JUMP:
            break
        back *= 2
    while sampler.found.complete:
        known = sorted(sampler.found.rates)
        pairs = [
            (abs(_share(sampler.rate(a)) - _share(sampler.rate(b))), a, b)
            for a, b in pairwise(known)
            if b - a > 1
        ]
        widest = max(pairs, default=(0.0, 0, 0))
        if widest[0] < JUMP:
            return
        ask((widest[1] + widest[2]) // 2, count)


def _share(rate: Rate) -> float:
    """Return a failure rate as a fraction, or 0 if nothing was sampled."""
    return rate.hits / rate.tries if rate.tries else 0.0


def deciding_steps(trace: Trace, found: Futures) -> list[DecidingStep]:
    """Return the steps that were found to change the failure rate, or an empty list if all of them are
    among the trace's last two steps, which are shown anyway.
    """
    early = any(turn.step < len(trace) - 1 for turn in found.turns)
    return found.turns if early else []


def mark_deciding_steps(trace: Trace, turns: Sequence[DecidingStep]) -> Trace:
    """Return the trace with its deciding steps marked, so that views can show them."""
    shares = {
        turn.step: [round(100 * _share(rate)) for rate in (turn.before, turn.after)]
        for turn in turns
    }
    entries = []
    for step, entry in enumerate(trace.entries, 1):
        extra = {key: value for key, value in entry.extra.items() if key != DECIDES}
        extra |= {DECIDES: shares[step]} if step in shares else {}
        entries.append(msgspec.structs.replace(entry, extra=extra))
    return replace(trace, entries=tuple(entries))
