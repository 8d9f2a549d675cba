"""Run the printed steps of each small finding of a cluster as a scenario, which has to fail in the same way.

`SmallCluster` and the projects of `verdicts` do that after each command. The scenario runs in a fork, since
it imports the modules of its project, and stops at the first failure.
"""

import sys
from dataclasses import replace
from pathlib import Path

from demi.core.invariant import same_bug
from demi.core.target import Scenario, configure
from demi.engine.clusters.scenarios import export_scenario
from demi.engine.loading.project import Project, make_subject
from demi.export.scenario import write_scenario
from demi.faults.clusters.points import find_point
from demi.fuzzer.clusters.failing_run import LEAST_WATCH_SECONDS
from demi.fuzzer.clusters.recheck_runs import run_scenario
from demi.history.clusters.operations_result import operations_result_of
from demi.history.clusters.reader import listed_steps_of
from demi.render.clusters.chart.model import chart_of
from demi.trace.codec import load

MAX_FAULTS, MAX_OPERATIONS = 6, 8
ATTEMPTS = 6
"""Another server may win an election of the scenario, or a timer come at another moment."""


def check_printed_steps(messages, folder, environment, run_demi):
    """Check the minimized findings among the JSON messages of a command, with its `starter.run_demi`."""
    for message in messages:
        minimized = message.get("minimized") if message["type"] == "violation" else None
        if (saved := minimized and minimized["saved"]) and is_small(load(Path(folder, saved))):
            done = run_demi([saved], folder, environment, module="printed_steps")
            assert done.returncode == 0, done.stdout + done.stderr


def is_small(trace):
    chart = chart_of(trace)
    if chart is None or find_point(trace.entries) or len(chart.faults) > MAX_FAULTS:
        return False
    if (
        chart.reproducer
        and chart.reproducer.keeps_reading
        and not chart.reproducer.has_confirmation
    ):
        return False
    return chart.reproducer is None or len(chart.reproducer.operations) <= MAX_OPERATIONS


def write_printed_steps(subject, trace):
    source, steps = export_scenario(subject, trace).source, listed_steps_of(trace)
    # The export leaves operations that depend on earlier results to the steady clients.
    if steps and steps.operations and operations_result_of(trace).keeps_rounds:
        return write_scenario(steps, LEAST_WATCH_SECONDS)
    return source


def main(path):
    trace = load(Path(path))
    target = replace(Project().load_recorded(trace.header).target, shared_start=None)
    with make_subject(target, configure(target, "", trace.header.config)) as subject:
        source = write_printed_steps(subject, trace)
        names = {}
        exec(f"import demi\n{source}", names)
        for seed in range(1, ATTEMPTS + 1):
            result = run_scenario(subject, Scenario("printed", names["scenario"]), seed)
            seen = result.violation and result.violation.fingerprint
            if seen and same_bug(trace.violation.fingerprint, seen):
                return
            print(f"seed {seed}: {seen or result.flaw or 'passes'}")
    sys.exit(f"the printed steps do not show {trace.violation.fingerprint}:\n{source}")


if __name__ == "__main__":
    main(sys.argv[1])
