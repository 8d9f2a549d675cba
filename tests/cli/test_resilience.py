"""`demi resilience`: tables, certificates, and what cannot be asked."""

from __future__ import annotations

import json

import pytest

from .conftest import Demi

pytest.importorskip("pysat", reason="python-sat is an extra")


@pytest.mark.slow
def test_groups_are_printed_and_written(demi: Demi) -> None:
    done = demi("resilience", "ring:3", "--to", "h1", "--out", "groups.json")
    assert done.code == 0, done.text
    assert "possible: fast-failover groups deliver every packet while any links fail" in " ".join(
        done.out.split()
    )
    assert "s2  s3         s1, back" in done.out
    rows = json.loads((demi.folder / "groups.json").read_text())
    assert rows[0] == {"dpid": 1, "to": "00:00:00:00:00:01", "in_port": 0, "ports": [1]}
    assert len(rows) == 7


@pytest.mark.slow
def test_a_certificate_is_data(demi: Demi) -> None:
    done = demi("--json", "resilience", "cube:3", "--to", "h1")
    summary = json.loads(done.out.splitlines()[-1])
    assert done.code == 1
    assert summary["verdict"] == "impossible"
    assert summary["survived"] == 2
    assert summary["next"][0] == "demi resilience cube:3 --to h1 --failures 2"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("words", "said"),
    [
        (("ring:4", "--to", "h7"), "no host 'h7'"),
        (("ring:4", "--to", "h1", "--failures", "-1"), "not a number of links"),
        (("ring:4", "--to", "h1", "--kind", "group"), "did you mean 'groups'?"),
        (("cube:9", "--to", "h1"), "cube needs a number from 1 to 7"),
    ],
)
def test_what_cannot_be_asked_is_said(demi: Demi, words: tuple[str, ...], said: str) -> None:
    done = demi("resilience", *words)
    assert done.code == 2
    assert said in " ".join(done.err.split())
