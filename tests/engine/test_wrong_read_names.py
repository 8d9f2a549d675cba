"""The name of a wrong read and its advice belong together, also after minimizing."""

from pathlib import Path

import pytest

from demi.core.invariant import STALE_READ, WRONG_READ
from demi.engine.clusters.wrong_reads import WrongReadNames
from demi.engine.events import MinimizedViolation
from demi.fuzzer.clusters.wrong_reads import name_wrong_read, with_violation
from demi.trace.codec import load

TRACE = Path(__file__).parents[1] / "render" / "stories" / "deposed-leader.jsonl.gz"


@pytest.fixture(scope="module")
def named():
    trace = load(TRACE)
    names = STALE_READ, WRONG_READ
    return {name: with_violation(trace, name_wrong_read(trace.violation, name)) for name in names}


@pytest.mark.parametrize(("before", "after"), [(STALE_READ, WRONG_READ), (WRONG_READ, STALE_READ)])
def test_the_advice_is_that_of_the_minimized_run(named, before, after):
    detail = MinimizedViolation(Path(), named[before], Path(), named[after]).violation.detail
    assert detail.key.endswith(after)
    assert ("stale_reads=True" in detail.advice) == (after == STALE_READ)


@pytest.mark.parametrize("name", [STALE_READ, WRONG_READ])
def test_a_run_that_did_not_shrink_keeps_its_name(named, name):
    kept = WrongReadNames(None, named[name]).name(load(TRACE), may_run=False)
    assert kept.violation == named[name].violation
