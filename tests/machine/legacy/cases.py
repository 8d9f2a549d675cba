"""A small system for each switch of version 6, whose run shows the old behaviour.

`PYTHON cases.py SWITCH` records its trace, where PYTHON has release 0.6.0.
"""

import sys
from pathlib import Path

import demi
from demi.core.target import configure
from demi.engine.api import Run
from demi.scheduler.execute import Recording, Subject, execute
from demi.scheduler.strategies.deviate import Deviate

HERE = Path(__file__).parent


def loop(kind, rounds):
    asking = demi.Server(f"python -S loops.py {kind} {rounds}", ends=True)
    return demi.processes("loop", {"echo": "python -S loops.py serve", "ask": asking})


def shell(script, **fields):
    return demi.processes(
        "shell",
        {
            "a": demi.Server(
                ["sh", "-c", f"{script}; sleep 1"], ends=True, shows={"line": "(.+)"}, **fields
            )
        },
    )


CASES = {
    "exchanges_starve_timers": lambda: loop("between_nodes", 520),
    "loops_never_yield": lambda: loop("on_the_clock", 200_000),
    "tunes_only_packaged_runtimes": lambda: shell("cp /bin/echo java; sleep 1; ./java Main"),
}


def record(builder):
    """Return the run of the default schedule."""
    target = builder.__demi_target__()
    with Subject(target, configure(target)) as subject:
        recording = Recording(subject, False)
        outcome = execute(subject, Deviate(0), 1, steps=3000, observer=recording)
        return Run(recording.trace(outcome, 1, "deviate"), target)


if __name__ == "__main__":
    for switch in sys.argv[1:]:
        record(CASES[switch]()).save(HERE / f"{switch}.jsonl.gz")
