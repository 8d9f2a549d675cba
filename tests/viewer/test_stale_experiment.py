"""An experiment names a wrong read as the search has named it."""

import pytest
from cli.conftest import in_folder

from demi.trace.codec import load

TARGET = """
import redis

import demi


def write(host, key, value):
    redis.Redis(host).set(key, value)


def read(host, key):
    return redis.Redis(host).get(key)


REDIS = "redis-server --protected-mode no"
servers = {"n1": REDIS, "n2": REDIS + " --replicaof {n1} 6379"}
target = demi.replicated("replica", servers, write=write, read=read, faults=["crash"], recovery=10)
"""


@pytest.mark.slow
@pytest.mark.needs("ptrace", "redis")
def test_the_same_story_is_a_stale_read_again(tmp_path):
    demi = in_folder(tmp_path)
    (tmp_path / "replica.py").write_text(TARGET)
    # The replica serves reads before its first synchronization, so no fault is needed.
    search = demi("--json", "fuzz", "replica.py", "--seed", 1, "-j", 1, "--no-minimize")
    found = search.last("violation")
    assert found["fingerprint"].endswith("/stale read")
    trace = load(tmp_path / found["saved"])
    same_run = demi("--json", "what-if", 1, trace.entries[-1].id, "--at", len(trace))
    assert same_run.last("summary")["fingerprint"] == found["fingerprint"]
