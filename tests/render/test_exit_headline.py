"""The headline of an exit keeps its reason once demi has found the line that caused it."""

import subprocess

import pytest

import demi
from demi.render.cause import find_cause
from demi.render.headline import state_violation

pytestmark = [pytest.mark.needs("ptrace", "go"), pytest.mark.slow]

SOURCE = """
package main

import ("log"; "os"; "time")

func main() {
    var state *struct{ term int }
    _, err := os.OpenFile("state", os.O_CREATE|os.O_EXCL|os.O_SYNC, 0o600)
    time.Sleep(time.Second)
    if err != nil && os.Args[1] == "logs" {
        log.Fatal("error: cannot bootstrap twice")
    }
    if err != nil && os.Args[1] == "panics" {
        state.term++
    }
    for {
        time.Sleep(time.Hour)
    }
}
"""


def test_a_logged_error_and_a_panic_stay_in_the_headline(tmp_path):
    (tmp_path / "store.go").write_text(SOURCE)
    subprocess.run(["go", "build", "-o", tmp_path / "store", "store.go"], cwd=tmp_path, check=True)

    def list_headlines(mistake):
        target = demi.processes("store", {"n1": f"{tmp_path}/store {mistake}"}, faults=["crash"])
        traces = [found.run.trace for found in demi.fuzz(target, seed=1, runs=3).violations]
        assert all(find_cause(trace).sites for trace in traces)
        return [state_violation(trace, trace.violation) for trace in traces]

    assert list_headlines("none") == []
    assert list_headlines("logs") == ["n1 ends with exit 1: error: cannot bootstrap twice"]
    (headline,) = list_headlines("panics")
    assert headline.startswith("n1 ends with exit 2: panic: runtime error: invalid memory address")
