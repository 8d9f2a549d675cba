"""Measure a controller that runs as a command: whether it replays identically, and how fast it is searched.

    python benchmarks/networks/commands.py replays COMMAND [--times 100] [NAME=VALUE ...]
    python benchmarks/networks/commands.py speed COMMAND [--runs 40] [--black-box-runs 2] [NAME=VALUE ...]

Each NAME=VALUE is a setting of the target `sdn`, as in `buffers=true`.

`replays` records one run and replays it from a cold start each time. A replay counts as identical if its
events, messages, states and printed lines are those of the recording.

`speed` runs `demi fuzz` with one worker and `--settle 5`, first on the simulated machine and then as a black
box. The times include the start of demi and of the controller. Choose inputs under which the controller is
correct, since a finding ends a search.
"""

from __future__ import annotations

import argparse
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

sys.path.append(str(Path(__file__).parents[1]))

from measuring import adopt_orphans

from demi.core.branching import starting_cold
from demi.core.target import configure
from demi.fuzzer.plan import FuzzPlan
from demi.fuzzer.record import record_run
from demi.scheduler.execute import Subject
from demi.scheduler.replay import OtherOutput, replay
from demi.targets.sdn import TARGET

SETTLE_SECONDS = 5


def count_identical_replays(settings: Mapping[str, str], times: int) -> None:
    config = configure(TARGET, "", settings)
    profile = TARGET.profile(config)
    identical = 0
    with Subject(TARGET, config) as subject:
        trace = record_run(subject, FuzzPlan(profile, "random", seed=1, steps=profile.steps), 0)
        virtual_seconds = subject.world.network_time
        for _ in range(times):
            other_outputs: list[OtherOutput] = []
            with starting_cold(subject.world):
                done = replay(subject, trace, exact=True, on_other_output=other_outputs.append)
            identical += done.divergence is None and not other_outputs
    verdict = trace.violation.fingerprint if trace.violation else "no violation"
    print(
        f"{len(trace)} events, {trace.externals} inputs, {virtual_seconds:.0f} virtual s, {verdict}"
    )
    print(f"{identical} of {times} replays are identical")


def measure_search(settings: Mapping[str, str], runs: int) -> tuple[float, float]:
    """Return the runs for each CPU minute and for each minute on the clock."""
    options = [word for name, value in settings.items() for word in ("--set", f"{name}={value}")]
    search = ["fuzz", "sdn", *options, "-n", str(runs), "-j", "1", "--seed", "1", "--no-coverage"]
    cpu_before = sum(os.times()[2:4])
    began = time.monotonic()
    with tempfile.TemporaryDirectory() as store:
        done = subprocess.run(
            [sys.executable, "-m", "demi", *search],
            env={**os.environ, "DEMI_STORE": store},
            capture_output=True,
            text=True,
            check=False,
        )
    seconds = time.monotonic() - began
    with suppress(ChildProcessError):  # Processes that were restored from a checkpoint are orphans.
        while True:
            os.wait()
    if done.returncode:
        sys.exit(f"the search has not passed:\n{done.stdout}{done.stderr}")
    return 60 * runs / (sum(os.times()[2:4]) - cpu_before), 60 * runs / seconds


def compare_speed(settings: Mapping[str, str], runs: int, black_box_runs: int) -> None:
    adopt_orphans()
    settings = {**settings, "settle": str(SETTLE_SECONDS)}
    simulated = measure_search(settings, runs)
    black_box = measure_search({**settings, "controller": "black-box"}, black_box_runs)
    print(f"{'runs for each':18} {'CPU minute':>10} {'minute':>10}")
    print(f"{'simulated machine':18} {simulated[0]:10.1f} {simulated[1]:10.1f}")
    print(f"{'black box':18} {black_box[0]:10.1f} {black_box[1]:10.1f}")
    print(f"{'ratio':18} {simulated[0] / black_box[0]:10.1f} {simulated[1] / black_box[1]:10.1f}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("question", choices=("replays", "speed"))
    parser.add_argument("command")
    parser.add_argument("settings", nargs="*", metavar="NAME=VALUE")
    parser.add_argument("--times", type=int, default=100)
    parser.add_argument("--runs", type=int, default=40)
    parser.add_argument("--black-box-runs", type=int, default=2)
    options = parser.parse_intermixed_args()
    settings = {"command": options.command, **dict(text.split("=", 1) for text in options.settings)}
    if options.question == "replays":
        count_identical_replays(settings, options.times)
    else:
        compare_speed(settings, options.runs, options.black_box_runs)


if __name__ == "__main__":
    main()
