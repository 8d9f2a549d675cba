"""The built-in clusters keep their names and settings, and older traces keep their workload."""

from dataclasses import replace
from pathlib import Path

import pytest

from demi.core.target import WORKLOAD_VERSION
from demi.engine.loading.loader import load_target
from demi.engine.loading.settings import read_configuration
from demi.scheduler.execute import as_recorded
from demi.trace.codec import load

ROOT = Path(__file__).parents[2]


@pytest.mark.parametrize(
    ("name", "servers", "settings", "bugs"),
    [
        ("consul", "n1 n2 n3", {"read": "consistent"}, ["stale_read"]),
        ("etcd_kv", "n1 n2 n3", {"serializable": False}, ["stale_read"]),
        ("nats_cluster", "n1 n2 n3", {}, []),
        ("mongodb_set", "m1 m2 m3", {"majority": False}, ["lost_write"]),
    ],
)
def test_a_trace_gets_the_workload_that_recorded_it(name, servers, settings, bugs, tmp_path):
    target = load_target(name, read_configuration(tmp_path)).target
    header = load(ROOT / "traces" / "processes" / "etcd.min.jsonl.gz").header

    def inputs(clients):
        recorded = replace(header, nodes=(*servers.split(), *clients))
        found = as_recorded(target, recorded)
        own = {key: value for key, value in found.defaults.items() if key != WORKLOAD_VERSION}
        assert (found.name, own, [*found.bugs]) == (name, settings, bugs)
        return {choice.name for choice in found.profile(settings).choices}

    assert "read" in inputs(["c1", "c2"])
    assert "read" not in inputs(["client"]) and "isolate" in inputs(["client"])
