"""Same seed, same trace: under other hash seeds, in other processes, twice in one process."""

from __future__ import annotations

import os
import subprocess
import sys
import zlib
from importlib.util import find_spec

import pytest

from demi.targets.sdn import TARGET

pytest.importorskip("os_ken", reason="os-ken is an extra")
NO_FAUCET = pytest.mark.skipif(find_spec("faucet") is None, reason="c65faucet is an extra")
CASES = [
    *sorted(TARGET.bugs),
    *(pytest.param(f"faucet on {where}", marks=NO_FAUCET) for where in ("line:2", "ring:3")),
]
RECORD = """
import hashlib, sys
from demi.fuzzer.plan import FuzzPlan
from demi.fuzzer.record import record_run
from demi.scheduler.execute import Subject
from demi.core.target import configure
from demi.trace.codec import encode
from demi.targets.sdn import TARGET

steps, strategies, *cases = sys.argv[1:]
for case in cases:
    topology = case.partition("faucet on ")[2]
    faucet = {"app": "faucet", "topology": topology, "settle": 30.0, "announce": True, "count": 3}
    config = configure(TARGET, "", faucet) if topology else configure(TARGET, case)
    subject = Subject(TARGET, config)
    for strategy in strategies.split():
        plan = FuzzPlan(TARGET.profile(config), strategy, seed=5, steps=int(steps))
        found = [hashlib.sha256(encode(record_run(subject, plan, n))).hexdigest() for n in (0, 1, 0)]
        assert found[0] == found[2], (case, strategy, found)
        print(strategy, *found)
    subject.world.close()
"""


def records(hash_seed: int, steps: int, strategies: str, *cases: str) -> str:
    done = subprocess.run(
        [sys.executable, "-c", RECORD, str(steps), strategies, *cases],
        check=False,
        capture_output=True,
        text=True,
        env={**os.environ, "PYTHONHASHSEED": str(hash_seed)},
    )
    assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.mark.slow
@pytest.mark.parametrize("case", ["R1", "ghost-link", "failover", "tug-of-war", CASES[-2]])
def test_two_hash_seeds_record_the_same_short_runs(case: str) -> None:
    """A learning switch, discovery, a shared store, coordinated controllers, and Faucet."""
    first = records(0, 300, "random", case)
    assert first and records(1, 300, "random", case) == first


@pytest.mark.soak
@pytest.mark.parametrize("case", CASES)
def test_every_hash_seed_records_the_same_bytes(case: str) -> None:
    runs = 300 if "faucet" in case else 1500, "random pct", case
    first = records(0, *runs)
    assert len(first.split()) == 8  # two strategies with three runs each
    other = zlib.crc32(case.encode())  # Together, the cases try fifty hash seeds.
    assert records(other, *runs) == first
    assert records(other + 1, *runs) == first
