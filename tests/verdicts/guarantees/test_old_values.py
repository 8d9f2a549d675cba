"""Stale reads, lost writes and expired keys, on histories whose truth is known."""

import copy
import random

import pytest

from demi.core.clusters.operations import Call
from demi.core.invariant import list_names_of_read, same_bug
from demi.history.workloads.expiry import Expiry
from demi.history.workloads.old_values import MissingValues


def follow_register(seed, lag=0):
    """Let three clients use a register whose reads miss up to `lag` writes.

    Yield the follower's state and the values that the register has had, after each event.
    """
    draws = random.Random(seed)
    values = MissingValues()
    applied = [None]
    pending = {}
    for position in range(1, 300):
        client = draws.choice("abc")
        call = pending.get(client)
        if call is None:
            pending[client] = {"began": position, "is_write": draws.random() < 0.4}
            if pending[client]["is_write"]:
                values.begin_write(position, position)
        elif "value" not in call and call["is_write"]:
            call["value"] = call["began"]
            applied.append(call["value"])
        elif "value" not in call:
            call["value"] = draws.choice(applied[-1 - lag :])
        elif pending.pop(client)["is_write"]:
            values.note_effect("k", call["value"], position)
        else:
            values.note_read(client, "k", call["value"], call["began"], position)
        yield values, applied


def test_a_correct_register_never_misses_a_value():
    for seed in range(60):
        assert not any(values.open for values, _ in follow_register(seed)), seed


def test_no_value_stays_owed_if_the_reads_were_only_stale():
    missed = 0
    for seed in range(6):
        for values, applied in follow_register(seed, lag=2):
            if values.open:
                missed += 1
                settled = copy.deepcopy(values)
                for server in "abc":
                    settled.note_read(server, "k", applied[-1], 1000, 1001)
                assert not any(missing.is_certain for missing in settled.open.values()), seed

    assert missed > 100


def miss_second_value():
    """Return the state after n1 has returned 1, although 2 was written later."""
    values = MissingValues()
    for value, position in (1, 1), (2, 3):
        values.begin_write(value, position)
        values.note_effect("k", value, position + 1)
    values.note_read("n1", "k", 1, 5, 6)
    return values, values.open["k"]


def test_a_read_was_stale_if_its_server_returns_the_value_later():
    values, missing = miss_second_value()
    values.note_read("n1", "k", 2, 7, 8)
    assert (missing.value, missing.has_returned, values.open) == (2, True, {})


def test_another_server_shows_a_stale_read_only_after_the_recovery():
    values, missing = miss_second_value()
    values.note_read("n2", "k", 2, 7, 8)
    values.note_recovery()
    assert not missing.has_returned
    values.forget_reads("n1")
    values.note_recovery()
    assert missing.has_returned


def test_a_later_write_leaves_it_open_whether_the_value_was_lost():
    values, missing = miss_second_value()
    values.begin_write(3, 7)
    values.note_read("n1", "k", 3, 8, 9)
    assert (missing.has_returned, values.open) == (False, {})


def test_either_of_two_concurrent_writes_may_have_replaced_the_other():
    values = MissingValues()
    values.begin_write(1, 1)
    values.begin_write(2, 2)
    values.note_effect("k", 1, 3)
    values.note_effect("k", 2, 4)
    values.note_read("n1", "k", 1, 5, 6)
    assert not values.open
    values.note_read("n1", "k", 2, 7, 8)
    missing = values.open["k"]
    assert (missing.value, missing.is_certain) == (1, False)
    values.note_read("n1", "k", 1, 9, 10)
    assert missing.has_returned


class AgingKeys:
    def __init__(self):
        self.expiry = Expiry()

    def call(self, name, key, seconds, result=None):
        call = Call("n1", name, (key,), 0)
        call.seconds = seconds
        call.result = result
        self.expiry.note_time(call)
        return call

    def write(self, key, seconds):
        self.expiry.begin_write(write := self.call("write", key, seconds), may_expire=True)
        self.expiry.note_acknowledgement(write)

    def is_excused(self, key, seconds):
        return self.expiry.excuses(self.call("read", key, seconds))

    def read(self, key, seconds):
        return self.expiry.note_read(self.call("read", key, seconds, 1))


@pytest.mark.parametrize(
    ("key", "age", "is_excused"), [("k5003", 30, True), ("k5003", 5, False), ("k1", 30, False)]
)
def test_only_an_old_key_that_is_written_once_may_have_expired(key, age, is_excused):
    keys = AgingKeys()
    keys.write(key, 1)
    for second in range(2, 1 + age):
        keys.write("k2", second)
    assert keys.is_excused(key, 1 + age) is is_excused


@pytest.mark.parametrize("writes_again", [False, True])
def test_the_last_key_before_an_outage_does_not_expire_in_it(writes_again):
    keys = AgingKeys()
    keys.write("k5003", 1)
    keys.write("k5004", 6)
    keys.write("k1", 7)
    if writes_again:
        keys.write("k5005", 32)
    assert keys.is_excused("k5003", 33)
    assert not keys.is_excused("k5004", 33)


@pytest.mark.parametrize("was_returned", [False, True])
def test_a_key_whose_write_was_not_acknowledged_expires_only_if_it_has_existed(was_returned):
    keys = AgingKeys()
    keys.expiry.begin_write(keys.call("write", "k5003", 1), may_expire=True)
    if was_returned:
        assert not keys.expiry.excuses(keys.call("read", "k5003", 2, result=1))
    assert keys.is_excused("k5003", 30) is was_returned
    assert bool(keys.expiry.expired) is was_returned


def test_a_key_that_was_missing_when_young_does_not_expire_by_waiting():
    keys = AgingKeys()
    keys.write("k5003", 1)
    assert not keys.is_excused("k5003", 5)
    assert not keys.is_excused("k5003", 50)


def test_a_key_is_lost_after_all_once_an_older_one_is_returned():
    keys = AgingKeys()
    keys.write("k5003", 1)
    keys.write("k5004", 2)
    assert keys.is_excused("k5003", 21)
    assert keys.read("k5004", 21) == []
    assert keys.read("k5004", 30) == ["k5003"]
    assert not keys.is_excused("k5003", 31)


def test_the_names_of_a_wrong_read_match_each_other_and_no_loss():
    names = list_names_of_read("Linearizability/register/stale read")
    assert {*names} == {*list_names_of_read("Linearizability/register")} and len(names) == 3
    assert all(same_bug(first, second) for first in names for second in names)
    assert not any(same_bug(name, "Linearizability/never read/hang") for name in names)
    assert list_names_of_read("Linearizability/never read/hang") == ()
