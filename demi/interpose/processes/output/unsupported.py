"""Tell whether a program has exited because demi refused it a kernel feature.

Such an exit is demi's limit, not a bug of the program. But runtimes also try features that they can do
without, at every start, and a crash while recovering from a restart must stay a violation.
"""

from __future__ import annotations

import os
from collections.abc import Mapping

from demi.core.errors import ContractError


class UnsupportedFeatureError(ContractError):
    """A run ended because a program needs a kernel feature that demi does not provide."""


class Refusals:
    """The features that the programs of one run were refused and have gone on without."""

    def __init__(self) -> None:
        self._survived: dict[str, dict[str, int]] = {}  # by program: the errno of each feature

    def survives(self, program: str, denied: Mapping[str, int]) -> None:
        """Note that a program is still running at the end of a step in which it was refused these."""
        self._survived.setdefault(program, {}).update(denied)

    def causes_of_exit(self, program: str, denied: Mapping[str, int], output: str) -> list[str]:
        """Return the refused features that explain an exit, given those of its step and its last output.

        One explains it if the program has never gone on without it, or if the output has its error.
        """
        survived = self._survived.get(program, {})
        said = output.lower()
        return [
            feature
            for feature, code in {**survived, **denied}.items()
            if feature not in survived or os.strerror(code).lower() in said
        ]
