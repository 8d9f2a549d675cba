"""Names and numbers as the console prints them."""

import pytest

from demi.core.formatting import pace, short_test_name


def test_the_short_name_of_a_test_keeps_its_parameters():
    assert short_test_name("tests/test_it.py::Server::test_bind[::]") == "test_bind[::]"


@pytest.mark.parametrize(
    ("done", "seconds", "text"),
    [
        (0, 9, ""),
        (1, 270, "4:30 each"),
        (3, 120, "1.5/min"),
        (30, 60, "30/min"),
        (3, 2, "1.5/s"),
        (76, 2, "38/s"),
    ],
)
def test_a_rate_is_not_rounded_up_to_a_whole_number(done, seconds, text):
    assert pace(done, seconds).strip() == text
