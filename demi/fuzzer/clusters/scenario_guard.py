"""Keep a scenario from changing real files. Unlike an action, it runs inside demi, on the real machine."""

from __future__ import annotations

import atexit
import os
from collections.abc import Callable, Generator, Iterator
from contextlib import contextmanager, suppress
from functools import partial

from demi.interpose.python.sandbox import EscapeGuard, guarded

_REMEDY = (
    "a scenario runs on the real machine; to work on a server's disk, declare an action in admin= and"
    " yield run.action(NAME), or yield demi.empty_disk(SERVER)"
)
_begun: list[Generator[object, None, None]] = []
"""The garbage collector would run the `finally` of an abandoned scenario without a guard."""


class _ScenarioGuard(EscapeGuard):
    def refuse(self, kind: str, what: str, remedy: str = "") -> str:
        # A thread could outlast the guard.
        return (
            super().refuse(kind, what, _REMEDY) if kind in ("file", "subprocess", "thread") else ""
        )


@contextmanager
def _guarding() -> Iterator[EscapeGuard]:
    """Python has no audit event for the calls that make special files, so those are replaced meanwhile."""
    guard, originals = _ScenarioGuard(), {name: vars(os)[name] for name in ("mkfifo", "mknod")}

    def make(original: Callable[..., None], *arguments: object, **options: object) -> None:
        guard.refuse("file", f"os.{original.__name__}")
        original(*arguments, **options)

    vars(os).update({name: partial(make, original) for name, original in originals.items()})
    try:
        with guarded(guard):
            yield guard
    finally:
        vars(os).update(originals)


def advance_guarded(steps: Generator[object, None, None]) -> object:
    """Return the next step. Raise EscapeError if it reaches outside, even if the scenario catches that."""
    if steps not in _begun:
        _close_abandoned()
        _begun.append(steps)
    with _guarding() as guard:
        try:
            return next(steps)
        finally:
            if guard.seen:
                raise guard.seen[0]


@atexit.register
def _close_abandoned() -> None:
    while _begun:
        with _guarding(), suppress(Exception):
            _begun.pop().close()
