"""Check threaded programs for hangs and logged errors that their target does not ask about.

A search turns these checks on by settings, and what they find is only a possible violation.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import partial
from typing import Any

from demi.authoring.builder import with_hang_limit
from demi.authoring.liveness import Obligation
from demi.authoring.properties import Property
from demi.core.invariant import Detail, Invariant, Memory
from demi.core.target import TRY_HANGS, TRY_LOGS, Config


def tried_checks(config: Config) -> Iterator[Invariant]:
    """Yield the invariants that the settings `try_hangs` and `try_logs` ask for."""
    if TRY_LOGS in config:
        yield _NoLoggedError(str(config[TRY_LOGS]).split(","))
    if TRY_HANGS in config:
        look = partial(_find_unfinished_threads, str(config[TRY_HANGS]).split(","))
        judge = Property("threads_end", "No thread waits for ever.", look, "demi")
        yield with_hang_limit(Obligation(judge, loops=False), config)


def _find_unfinished_threads(must_end: Sequence[str], view: Any) -> Detail | None:
    """Describe a deadlock of threads, or a main function of the nodes `must_end` that has not returned."""
    found = view.unfinished_threads(must_end)
    if found is None:
        return None
    node, text = found
    condition = "these threads are meant to end; @target.eventually states what must happen"
    return Detail((node,), text, condition=condition)


class _NoLoggedError:
    """The invariant that no program logs an exception which looks like a programming error.

    It waits for the main functions of the nodes `must_end`, so that it hides none of their assertions.
    """

    name = "logged_error"
    doc = "No program catches and logs a programming error."

    def __init__(self, must_end: Sequence[str]) -> None:
        self._must_end = must_end

    def start(self) -> Memory:
        """Return the initial memory, which is None because this invariant keeps none."""
        return None

    def check(self, view: Any, memory: Memory) -> tuple[Memory, Detail | None]:
        """Report the first error that a program has logged, unless a main function is still running."""
        view.ask_every_step()
        failure = view.logged_error()
        if failure is None or view.unfinished_threads(self._must_end):
            return None, None
        detail = failure.detail()
        condition = "the program is not meant to raise this exception, which it catches and logs"
        return None, Detail(detail.nodes, detail.text, detail.key, condition=condition)
