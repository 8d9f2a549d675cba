"""A run stays on its core, unless another search has been using that."""

import os
import sys

import pytest

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="only Linux pins threads")


def choose_cores(monkeypatch, waiting_share):
    from demi.interpose.processes.tracer import one_core

    times = ((run * 10**9, int(run * waiting_share * 10**9) + run * 1000) for run in range(9))
    monkeypatch.setattr(one_core, "_read_scheduling", lambda: next(times))
    monkeypatch.setattr(one_core, "current_core", lambda: 0)
    monkeypatch.setattr(os, "sched_getaffinity", lambda _: {0, 1})
    chosen = []
    monkeypatch.setattr(os, "sched_setaffinity", lambda _, cores: chosen.append(cores))
    core = one_core.OneCore()
    for _ in range(8):
        core.choose()
        with core:
            pass
    return {one for cores in chosen[::2] for one in cores}


def test_only_a_busy_core_is_left(monkeypatch):
    assert choose_cores(monkeypatch, 0.05) == {0}
    assert choose_cores(monkeypatch, 0.6) == {0, 1}
