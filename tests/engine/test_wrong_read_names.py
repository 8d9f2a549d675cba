"""The name of a wrong read and its advice belong together, also after minimizing."""

from pathlib import Path

import pytest

from demi.core.invariant import STALE_READ, WRONG_READ
from demi.fuzzer.clusters.wrong_reads import name_wrong_read, with_name_of, with_violation
from demi.trace.codec import load

TRACE = Path(__file__).parents[1] / "render" / "stories" / "deposed-leader.jsonl.gz"


@pytest.fixture(scope="module")
def named():
    trace = load(TRACE)
    names = STALE_READ, WRONG_READ
    return {name: with_violation(trace, name_wrong_read(trace.violation, name)) for name in names}


@pytest.mark.parametrize(("name", "other"), [(STALE_READ, WRONG_READ), (WRONG_READ, STALE_READ)])
def test_a_minimized_run_gets_the_name_and_the_advice_of_its_original(named, name, other):
    for smaller in load(TRACE), named[other]:
        detail = with_name_of(named[name], smaller).violation.detail
        assert detail.key == f"register/{name}"
        assert ("stale_reads=True" in detail.advice) == (name == STALE_READ)
