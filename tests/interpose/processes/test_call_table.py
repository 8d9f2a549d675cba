"""The rows of the system calls, their handlers and the seccomp filter agree."""

from __future__ import annotations

from collections import Counter

from demi.interpose.processes.syscalls.table import FAMILIES
from demi.linux.calls import CALLS, names_with
from demi.linux.traits import Trait

HANDLED = Counter(name for family in FAMILIES for name in family.HANDLERS)


def test_each_handler_has_a_row_and_no_rival() -> None:
    assert len(HANDLED) > 100 and HANDLED.keys() <= CALLS.keys()
    assert max(HANDLED.values()) == 1


def test_the_traits_say_which_calls_have_a_handler() -> None:
    # These are trapped only for a file with O_DSYNC.
    assert HANDLED.keys() & {*names_with(Trait.IN_KERNEL), *names_with(Trait.ABSENT)} == {
        "copy_file_range",
        "pwrite64",
        "pwritev",
    }
    assert HANDLED.keys() >= {*names_with(Trait.BY_DESCRIPTOR)}
