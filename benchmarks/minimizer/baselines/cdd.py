"""Counter-based delta debugging over externals, then over deliveries and timers, by content.

The same as `ddmin` in all but the splitting, so that the two can be compared.

Counter-based delta debugging (Zhang et al., 2024, after ProbDD, Wang et al., ESEC/FSE'21).

ProbDD's probabilities are a counter in disguise: in round r every atom that is left has
failed to go r times, and the best part to try is about -1 / ln(1 - p_r) atoms, where p_r grows by a factor
1 / (1 - 1/e) a round.  So only parts are removed, each once a round, of a size given by the round.

1-minimal when the test is monotone: the last round tries every single atom.  Not here: what an atom is.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence

from baselines.ddmin import InternalTrial, Trial
from baselines.oracle import by_content
from demi.minimizer.model import ShorterRun
from demi.minimizer.passes.inputs import atoms
from demi.minimizer.pipelines.default import Pipeline
from demi.minimizer.problem import Problem

P_START = 0.1  # that an atom is needed, before anything is known
GROWTH = 1 / (1 - 1 / math.e)


def cdd[Atom](atoms: Sequence[Atom], fails: Callable[[Sequence[Atom]], bool]) -> list[Atom]:
    """The smallest list found for which `fails` holds; `fails(atoms)` is taken to hold."""
    kept, p, last = list(atoms), P_START, 0
    while kept:
        size = min(len(kept), max(1, round(-1 / math.log(1 - p)))) if p < 1 else 1
        if last == 1 and size == 1:
            return kept
        at = 0
        while at < len(kept):
            rest = kept[:at] + kept[at + size :]
            if fails(rest):
                kept = rest
            else:
                at += size
        last, p = size, p * GROWTH
    return kept


def externals(problem: Problem, run: ShorterRun) -> ShorterRun:
    """Remove externals; the smallest failing run met."""
    fails = Trial(problem, run)
    cdd(atoms(run), fails)
    return fails.best


def internals(problem: Problem, run: ShorterRun) -> ShorterRun:
    """Remove deliveries and timers; the smallest failing run met."""
    fails = InternalTrial(problem, run)
    cdd([at for at, want in enumerate(run.plan) if want.external is None], fails)
    return fails.best


CDD = Pipeline(
    "counter-based delta debugging over externals, then over deliveries and timers",
    once={"externals": externals, "internals": internals},
    oracle=by_content,
)
