"""Tests of the lock server with the pytest plugin. The last one replays traces, so record one first:

demi fuzz examples/lock.py --seed 2 --out traces/lock
pytest examples/test_lock.py
"""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from store import store

import demi
from demi import Detail, StateInvariant


@demi.test(target="examples/lock.py", runs=50, set={"timers": "ordered"})
def test_the_lock_has_one_holder():
    """With ordered timers, the work always finishes before the lease expires."""


@demi.test(target="examples/lock.py", runs=20)
def test_another_property():
    def known(view):
        holder = view.state(0)["holder"]
        return None if holder in ("", "a", "b") else Detail(("server",), f"{holder} is nobody")

    return [StateInvariant("KnownHolder", "the holder is a client", known)]


@given(timers=st.sampled_from(["ordered", "bounded(5)"]))
@settings(max_examples=2, deadline=None)
@demi.test(target="examples/lock.py", runs=10)
def test_whatever_the_timers(timers):
    """Each generated example runs its own search."""


def test_the_slow_client(demi_world):
    world = demi_world("examples/lock.py")
    world.take("ext:work(a)#1", "a>server:acquire#1", "server>a:granted#1")
    assert world.enabled == ("server!lease#1", "a!done#1")
    assert world.state("a") == {"holds": True}
    assert world.violation is None


def test_with_functions():
    hunt = demi.fuzz(store, bug="forgetful", runs=50, seed=1)
    small = hunt.violations[0].minimized
    assert len(small.events) == 4
    assert demi.replay(small).violation == small.violation


@pytest.mark.demi_traces("traces/lock", target="examples/lock.py", expect="violated")
def test_the_bug_is_still_understood():
    """Each recorded trace still reproduces its violation."""
