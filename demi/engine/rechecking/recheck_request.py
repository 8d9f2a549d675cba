"""What `demi again` and the other checks of a fix ask of the `demi replay` that they start."""

from __future__ import annotations

from dataclasses import dataclass
from typing import NamedTuple

import msgspec

from demi.core.errors import UsageError

UNKNOWN_DISCOVERY_RUNS = 30
"""Stands for the length of a discovery that was not recorded. It is a guess."""
TEST_VARIATIONS = 12
"""So many variations of a cluster's steps make a regression test or a lenient replay."""


class RecheckState(NamedTuple):
    """How far the check of a cluster has got. A plan or a time that is unknown is 0.

    Attributes:
        early_answer: What its first runs have shown, or "". That is no verdict.
        discarded: Why it has not continued an earlier check, if there was one.
    """

    passed: int = 0
    planned: int = 0
    seconds_left: int = 0
    early_answer: str = ""
    discarded: str = ""


@dataclass(frozen=True, slots=True)
class RecheckRequest:
    """How thoroughly to check a trace whose replay has passed.

    Attributes:
        discovery: The runs that it took to find the violation, or 0 if that is unknown.
        is_patient: The time limit gives way to the runs that an answer needs.
        workers: The processes for the runs of a cluster.
        originals: The paths of a cluster's runs before they were minimized.
        variations: If not 0, make only so many variations of a cluster's steps, and no other run.
        saves: Write a new run that fails into the project's folder of traces.
        progress: The file in which the check of a cluster keeps its results for the next one, or "".
        known: The fingerprints of the stored findings. Any other failure is reported before these.
        target_file: The file that defines the target, or "". An edit of it discards the `progress`.
    """

    discovery: int = 0
    is_patient: bool = False
    workers: int = 1
    originals: tuple[str, ...] = ()
    variations: int = 0
    saves: bool = False
    progress: str = ""
    known: tuple[str, ...] = ()
    target_file: str = ""

    def encode(self) -> str:
        return msgspec.json.encode(self).decode()

    @classmethod
    def decode(cls, text: str) -> RecheckRequest:
        try:
            return msgspec.json.decode(text, type=cls)
        except msgspec.DecodeError as error:
            raise UsageError(str(error), where="--recheck", remedy="use demi again") from None
