"""Check the words by which a user selects tactics and kinds of run."""

from __future__ import annotations

from collections.abc import Sequence

from demi.core.errors import UsageError, nearest
from demi.fuzzer.plan import TACTICS_VARIABLE
from demi.fuzzer.tactics import TACTICS


def check_tactics(words: Sequence[str]) -> None:
    """Raise UsageError if a word of `TACTICS_VARIABLE` names neither a tactic nor a kind of run."""
    for name in (word.removeprefix("-") for word in words):
        if name in TACTICS:
            continue
        # Only clusters need it.
        from demi.fuzzer.clusters.run_kinds import (
            FAILED_WRITES,
            KINDS,
            LONG_FILL,
            POWER_LOSS,
            TRIAL,
        )

        known = [*TACTICS, *KINDS, TRIAL, LONG_FILL, POWER_LOSS, FAILED_WRITES]
        if name not in known:
            what = f"{TACTICS_VARIABLE} names {name!r}, which is no tactic"
            raise UsageError(what, remedy=nearest(name, known))
