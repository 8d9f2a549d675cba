"""Names and numbers as the console prints them."""

from demi.core.formatting import short_test_name


def test_the_short_name_of_a_test_keeps_its_parameters():
    assert short_test_name("tests/test_it.py::Server::test_bind[::]") == "test_bind[::]"
