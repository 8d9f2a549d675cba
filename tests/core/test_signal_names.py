import pytest

from demi.core.signal_names import parse_signal


@pytest.mark.parametrize(
    ("name", "number"),
    [("SIGRTMAX-1", 63), ("rtmax", 64), ("SIGRTMIN+2", 36), ("SIGRTMAX-31", 0), ("SIGRTMIN+31", 0)],
)
def test_a_real_time_signal_is_counted_from_either_end(name, number):
    assert parse_signal(name) == number
