"""Minimizing what is minimized gives the same run: every shipped target and bug that a short hunt finds."""

from __future__ import annotations

import importlib
from typing import Any

import pytest

from demi.core.target import Target, configure
from demi.fuzzer.plan import FuzzPlan, matches
from demi.fuzzer.record import record_run
from demi.fuzzer.run import one_run
from demi.minimizer.driver import minimize
from demi.scheduler.execute import Subject
from demi.trace.model import Trace

QUICK = [("spark", "spark-2294"), ("spark", "spark-3150"), ("spark", "spark-9256")]
SLOW = [
    ("aiohttp_shop", "double-charge"),
    ("aiohttp_shop", "oversell"),
    ("redis_client", "lost-update"),
    ("websockets_chat", "late-member"),
    ("raft", "raft-46"),
    ("raft", "raft-56"),
    ("raft", "raft-58b"),
    ("raft", "raft-66"),
    ("raft", "raft-42"),
    ("raft", "raft-45"),
    ("raft", "raft-58a"),
    ("pysyncobj", "84"),
    ("raftos", "stale-vote"),
]
NEEDS = {"aiohttp_shop": "aiohttp", "redis_client": "redis", "websockets_chat": "websockets"}


def content(trace: Trace) -> list[tuple[str, Any]]:
    return [(entry.id, entry.msg) for entry in trace]


def same_twice(name: str, bug: str, seeds: int) -> None:
    """Hunt, minimize, minimize again; for so many violating runs."""
    pytest.importorskip(NEEDS.get(name, name if name in ("pysyncobj", "raftos") else "demi"))
    target: Target = importlib.import_module(f"demi.targets.{name}").TARGET
    subject = Subject(target, configure(target, bug))
    profile = target.profile(subject.config)
    plan = FuzzPlan(profile, profile.strategy, 3, 1, profile.steps, target.bugs[bug].finds)
    found = (n for n in range(1_000) if matches(plan, one_run(subject, plan, n)))
    for _ in range(seeds):
        once = minimize(subject, record_run(subject, plan, next(found))).trace
        smaller = Subject(target, dict(once.header.config))
        assert content(minimize(smaller, once).trace) == content(once)
        smaller.world.close()
    subject.world.close()


@pytest.mark.slow_after(1)
@pytest.mark.parametrize(("name", "bug"), QUICK)
def test_minimizing_twice_gives_the_same(name: str, bug: str) -> None:
    same_twice(name, bug, 1)


@pytest.mark.slow
@pytest.mark.parametrize(("name", "bug"), SLOW)
def test_minimizing_twice_gives_the_same_for_more_targets(name: str, bug: str) -> None:
    same_twice(name, bug, 1)


@pytest.mark.soak
@pytest.mark.parametrize(("name", "bug"), [*QUICK, *SLOW])
def test_minimizing_twice_gives_the_same_for_more_seeds(name: str, bug: str) -> None:
    same_twice(name, bug, 5 if (name, bug) in QUICK else 2)
