"""Put those settings of a cluster's failing run back to their defaults that the failure does not need.

A search draws the settings under `vary` at random, so most of their values have nothing to do with a failure.
Another value changes every message, and is therefore tested with the run's steps and not by a replay.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

from demi.core.same_failure import is_same_failure
from demi.engine.clusters.wrong_reads import name_like
from demi.faults.clusters.points import find_point
from demi.fuzzer.clusters.failing_run import read_failing_run
from demi.fuzzer.clusters.recheck_runs import Variation, make_run, record_run_again
from demi.fuzzer.clusters.wrong_reads import is_stale_read
from demi.scheduler.execute import Subject, with_config
from demi.trace.model import Trace

RUNS_PER_SETTING = 2
"""A setting keeps its value if so many runs with its default have not failed."""


def reset_varied_settings(subject: Subject, trace: Trace, keep_going: Callable[[], bool]) -> Trace:
    """Return a run with the same violation and fewer varied settings, or else the given one."""
    defaults = subject.target.defaults
    varied = [name for name in subject.target.vary if subject.config[name] != defaults[name]]
    if not varied or trace.violation is None or find_point(trace.entries):
        return trace
    source = read_failing_run(subject, trace, subject.config)
    simplest = trace
    for name in varied:
        candidate = replace(source, config={**source.config, name: defaults[name]})
        with with_config(subject, candidate.config) as own:
            for number in range(RUNS_PER_SETTING):
                if not keep_going():
                    return simplest
                variation = Variation(candidate, number)
                seen = make_run(own, variation).violation
                if seen is None or not is_same_failure(trace.violation, seen):
                    continue
                simpler = name_like(own, trace, record_run_again(own, variation))
                if is_stale_read(simpler) or not is_stale_read(trace):
                    source = candidate
                    simplest = simpler
                    break
    return simplest
