"""What users have stored of a fingerprint keeps its meaning when a release gives more exact names."""

import pytest

from demi.core.clusters.evidence import WRONG_RESULT, Evidence
from demi.core.identity import identify
from demi.core.invariant import Detail, Verdict, Violation
from demi.core.same_failure import is_same_violation
from demi.engine.prepare import is_expected
from demi.store.baseline import FILE_NAME, Baseline
from demi.trace.codec import load, save
from demi.trace.model import Footer, RunHeader, Trace

RENAMED = [
    ("0.7.0", "Transactions/G-single", "Transactions/lost-append"),
    ("0.8.0", "check", "check/it-is-lost"),
    ("0.8.0", "nothing_lost/hang", "nothing_lost/the-total-differs/hang"),
    ("0.9.0", "Linearizability/register", "Linearizability/read, then lost/hang"),
    ("0.9.0", "Linearizability/register", "Linearizability/register/stale read"),
    ("0.8.0", "available/hang", "available/client stuck/hang"),
    ("0.8.0", "failover", "failover/client stuck"),
    ("0.8.0", "nothing_lost/never read/hang", "nothing_lost/client stale/hang"),
]
DIFFERENT = [
    ("0.8.0", "Transactions/G-single", "Transactions/lost-append"),
    ("0.7.0", "Transactions/G-single", "Transactions/G2"),
    ("0.8.0", "check", "other/it-is-lost"),
    ("0.9.0", "check/it-is-late", "check/it-is-lost"),
    ("0.8.0", "available/hang", "available/stuck/hang"),
    ("0.8.0", "nothing_lost/never read/hang", "nothing_lost/missing on a server/hang"),
    ("0.10.0", "Transactions/lost-append", "Transactions/G2"),
]


def violation(fingerprint, evidence=Evidence(WRONG_RESULT)):  # noqa: B008
    invariant, _, key = fingerprint.partition("/")
    return Violation(invariant, Detail((), "it is wrong", key, evidence=evidence), 0)


def stored(folder, release, fingerprint):
    """Return a violation as it is read from the trace of a release."""
    header = RunHeader(target="store", config={}, nodes=("n1",), tool=release)
    footer = Footer(Verdict.VIOLATED, "violation", 0, violation(fingerprint))
    save(Trace(header, (), footer), folder / "trace.jsonl")
    return load(folder / "trace.jsonl").violation


def baseline(folder, fingerprint):
    entry = f'[[finding]]\nfingerprint = "{fingerprint}"\nseverity = "failure"\n'
    (folder / FILE_NAME).write_text(f"version = 2\n{entry}")
    return Baseline.load(folder)


@pytest.mark.parametrize(("release", "former", "later"), RENAMED)
def test_a_trace_keeps_its_fingerprint_and_matches_the_later_one(tmp_path, release, former, later):
    recorded = stored(tmp_path, release, former)
    assert recorded.fingerprint == former
    assert is_same_violation(recorded, violation(later))
    assert is_expected(former, violation(later))


@pytest.mark.parametrize(("release", "former", "later"), RENAMED[1:])
def test_a_baseline_covers_the_later_name_but_not_the_reverse(tmp_path, release, former, later):
    assert baseline(tmp_path, former).covers(identify(violation(later)))
    assert not baseline(tmp_path, later).covers(identify(violation(former)))


@pytest.mark.parametrize("order", [1, -1])
def test_both_names_of_a_loss_match_it(tmp_path, order):
    recorded, seen = ("nothing_lost/never read/hang", "nothing_lost/read, then lost/hang")[::order]
    assert is_same_violation(stored(tmp_path, "0.10.0", recorded), violation(seen))
    assert baseline(tmp_path, recorded).covers(identify(violation(seen)))


@pytest.mark.parametrize(("release", "recorded", "seen"), DIFFERENT)
def test_another_failure_stays_another(tmp_path, release, recorded, seen):
    assert not is_same_violation(stored(tmp_path, release, recorded), violation(seen))
    assert not baseline(tmp_path, recorded).covers(identify(violation(seen)))


def test_the_invariants_of_other_targets_were_never_renamed(tmp_path):
    seen = violation("Order/easy", evidence=None)
    assert not is_same_violation(stored(tmp_path, "0.1.0", "Order"), seen)
    assert not baseline(tmp_path, "Order").covers(identify(seen))
