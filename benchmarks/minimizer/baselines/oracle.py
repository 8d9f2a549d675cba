"""How the baselines replay a candidate."""

from demi.minimizer.model import Candidate
from demi.minimizer.problem import Problem
from demi.scheduler.lenient import Lenient


def by_content(problem: Problem, plan: Candidate) -> Lenient:
    """Return a strategy that matches by exact content only, as the published baselines do."""
    return Lenient(plan)
