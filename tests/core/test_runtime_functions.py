"""Which functions may be a lead."""

import pytest

from demi.core.function_names import may_be_lead, without_logger
from demi.core.locations import CodePoint


def stack(*functions, path="server.c"):
    return [CodePoint(path, 1, function) for function in functions]


@pytest.mark.parametrize(
    "frames",
    [
        stack("je_grow", "load"),
        stack("arena_choose", "zmalloc", "load"),
        stack("extent_split", path="deps/jemalloc/src/extent.c"),
        stack("serverLogRaw", "load"),
        stack("sigShutdownHandler"),
        stack("server.(*Server).handleSignals.func1", path="signal.go"),
    ],
)
def test_allocators_loggers_and_signal_handlers_are_no_leads(frames):
    assert not may_be_lead(frames)


@pytest.mark.parametrize(
    "frames",
    [
        stack("load", "main"),
        stack("freeClient", "main"),
        stack("flushState", "sigShutdownHandler"),
        stack("server.(*stream).signalConsumers", path="stream.go"),
        stack("free", path="leases.py"),
    ],
)
def test_the_work_of_the_program_is(frames):
    assert may_be_lead(frames)


def test_a_log_line_is_attributed_to_the_caller_of_the_logger():
    assert without_logger(stack("serverLogRaw", "_serverLog", "load")) == (*stack("load"),)
