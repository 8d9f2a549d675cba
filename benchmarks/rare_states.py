"""Measure whether continuing from rare states would find the bugs of `hashicorp_raft` sooner.

    python benchmarks/rare_states.py SEED... [--events 200000] [--fresh-every 4]

demi's search does not do this, which has not been shown to pay. A state is rare if it logs a kind of line
that few runs have logged. After ten fresh runs, all but every fourth run continue from the rarest state with
new random choices. Only the events after that state are counted, as if its checkpoint cost nothing.
`--fresh-every 1` gives the same figures for the ordinary search.
"""

from __future__ import annotations

import argparse
import itertools
import re
from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from typing import NamedTuple

from demi.core.branching import mark_branch_point
from demi.core.events import Event, Program
from demi.core.world import Step
from demi.fuzzer.episodes import Episodes
from demi.fuzzer.hangs import look_for_hang, session_with_hang_limit
from demi.fuzzer.warm_up import execute_from_start, start_of
from demi.scheduler.execute import Subject
from demi.scheduler.outcome import Outcome
from demi.scheduler.strategies.base import Draws
from demi.targets.hashicorp_raft import target

FIRST_FRESH_RUNS = 10
BRANCH_STEPS = 1500
NUMBERS = re.compile(r"\w*\d\w*")


class State(NamedTuple):
    """A moment of a run: its first seed, and each step at which it has changed to another seed."""

    seed: int
    turns: tuple[tuple[int, int], ...] = ()


class Branch(Episodes):
    """Episodes that change their random stream at given steps, and note where kinds of lines first appear."""

    turns: dict[int, int]
    first_steps: dict[str, int]

    def choose(self, enabled: Sequence[Event], last: Step | None) -> Event | None:
        steps = self._session.steps
        for line in last.log if last else ():
            self.first_steps.setdefault(NUMBERS.sub("", line), steps)
        if steps in self.turns:
            mark_branch_point(self._world)
            self._draws.unit = Draws(self.turns[steps]).unit
        return super().choose(enabled, last)


def run(subject: Subject, state: State) -> tuple[Outcome, dict[str, int]]:
    """Make the run of a state, and return the step at which each kind of line first appears."""
    profile, start = subject.target.profile({}), start_of(subject)
    steps = max(profile.steps, *(step + BRANCH_STEPS for step, _ in state.turns), 0)
    session = session_with_hang_limit(subject, state.seed)
    strategy = Branch(session, subject.target, replace(profile, steps=steps), start.prefix_items)
    strategy.turns, strategy.first_steps = dict(state.turns), {}
    outcome = execute_from_start(subject, start, strategy, session, program=Program(), steps=steps)
    return look_for_hang(subject, session, outcome, None), strategy.first_steps


def search(subject: Subject, first_seed: int, budget: int, fresh_every: int) -> None:
    """Search until the budget of events is spent, and print after how many each violation appeared."""
    uses = Counter[str]()  # for each kind of line, the runs that logged it or started from it
    places: dict[str, tuple[State, int]] = {}
    found: dict[str, int] = {}
    events = 0
    for number in itertools.count():
        state, shared = State(first_seed + number), 0
        if number >= FIRST_FRESH_RUNS and number % fresh_every:
            rarest = min(reversed(places), key=uses.__getitem__)
            uses[rarest] += 1
            parent, shared = places[rarest]
            state = State(parent.seed, (*parent.turns, (shared, state.seed)))
        outcome, first_steps = run(subject, state)
        events += outcome.steps - shared
        for kind, step in first_steps.items():
            if step > shared:
                uses[kind] += 1
                if outcome.violation is None:
                    places.setdefault(kind, (state, step))
        if outcome.violation is not None:
            found.setdefault(outcome.violation.fingerprint, events)
        if events >= budget or len(found) >= 3:
            print(f"seed {first_seed}: {events} events, {len(uses)} kinds of lines, found {found}")
            return


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("seeds", type=int, nargs="+")
    parser.add_argument("--events", type=int, default=200_000, help="the budget for each seed")
    parser.add_argument("--fresh-every", type=int, default=4, help="one in so many runs is fresh")
    options = parser.parse_args()
    with Subject(target.target, {}) as subject:
        for seed in options.seeds:
            search(subject, seed, options.events, options.fresh_every)


if __name__ == "__main__":
    main()
