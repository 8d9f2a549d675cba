"""Provenance: what cannot have caused the violation leaves in one replay (DEMi, NSDI 2016, section 4.3).

An event concurrent with everything that the violating nodes last did cannot have helped.
"""

from __future__ import annotations

from demi.minimizer.model import ShorterRun
from demi.minimizer.problem import Problem
from demi.scheduler.execute import record
from demi.trace.causality import Causality, members


def provenance(problem: Problem, run: ShorterRun) -> ShorterRun:
    """The run cut to the causal past of the last event at each node the violation names."""
    choices = [want.choice for want in run.plan]
    trace = record(problem.subject, choices, problem.seed, strategy="provenance")
    order = Causality(trace)
    wanted: set[int] = set()
    for node in run.violation.detail.nodes:
        last = max((at for at, e in enumerate(trace) if node in e.name.nodes), default=None)
        if last is not None:
            wanted |= {last, *members(order.past(last))}
    if not wanted or len(wanted) == len(run.plan):
        return run
    found = problem.test(tuple(run.plan[at] for at in sorted(wanted)))
    return found if found is not None and found.size < run.size else run
