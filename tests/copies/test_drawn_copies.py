"""No row and no sentence about a drawn store is false, however it encodes its values."""

import base64

import pytest
from marks import short_and_long

from demi.core.clusters.value_forms import shows_value
from demi.interpose.processes.copies import files
from tests.copies.drawn_copies import try_store


@pytest.mark.slow
@pytest.mark.parametrize("stores", short_and_long(150, 3000))
def test_no_statement_is_false_and_most_stores_get_a_sentence(stores):
    results = [try_store(seed) for seed in range(stores)]
    assert [(seed, false) for seed, (_, _, false) in enumerate(results) if false] == []
    assert sum(bool(copies.rule) for _, copies, _ in results) > 0.8 * stores


@pytest.mark.parametrize("seed", [10_382, 20_139, 30_011], ids=["pieces", "interval", "no proxy"])
def test_a_value_that_a_readable_file_only_implies_is_not_called_lost(seed):
    assert try_store(seed)[2] == []


def test_without_witnesses_some_statements_are_false(monkeypatch):
    search = files.DiskSearch.update
    monkeypatch.setattr(
        files.DiskSearch, "update", lambda *given: search(*given)._replace(hidden="")
    )
    assert any(try_store(seed)[2] for seed in range(150))


@pytest.mark.parametrize("limit", ["MAX_DISK_BYTES", "MAX_READ_BYTES"])
def test_files_beyond_a_limit_give_no_sentence_about_files(monkeypatch, limit):
    monkeypatch.setattr(files, limit, 1)
    for seed in range(5):
        _, copies, false = try_store(seed)
        assert "too large" in copies.limit and not false
        assert copies.rule in ("", "unseen", "alone", "behind", "unsent ack")


@pytest.mark.parametrize("shift", range(3))
def test_base64_tells_neighbouring_values_apart(shift):
    for ending in b"", b'"', b"\xff":
        data = base64.b64encode(b"k" * shift + b"700002" + ending)
        assert [value for value in range(700_000, 700_010) if shows_value(value, data)] == [700_002]


def test_the_digits_of_a_time_are_no_value():
    assert not shows_value(700_001, b"12.700001 1767700001 70000155")
    assert shows_value(700_001, b"k1700001\n")
