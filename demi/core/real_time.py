"""Scale the limits in real time and CPU time by which demi tells a stuck program from a slow one."""

from __future__ import annotations

import os

from demi.core.errors import UsageError

VARIABLE = "DEMI_SLOWDOWN"
_MOST = 1000
_GIVEN = os.environ.get(VARIABLE, "").strip() or "1"
_IS_VALID = _GIVEN in map(str, range(1, _MOST + 1))

SLOWDOWN = int(_GIVEN) if _IS_VALID else 1
"""How many times slower than usual this machine is."""
MORE_TIME = f"if it only needs longer, set {VARIABLE}={min(10 * SLOWDOWN, _MOST)}"
"""An error about a limit of real time gives this advice, because the program may be slow and not stuck."""


def check_slowdown() -> None:
    """Raise UsageError if the variable has a value that is not used."""
    if not _IS_VALID:
        remedy = f"set it to a whole number from 1 to {_MOST}, such as 40 under emulation"
        raise UsageError(f"{_GIVEN[:40]!r} is no valid factor", where=VARIABLE, remedy=remedy)
