"""The operations that prove a checker's verdict, as data for the views and the minimizer."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, NamedTuple

from demi.core.clusters.operations import Call

LAST_CALL = "last"
"""The label of the only row in the violation of a user's own checker."""
WRONG_RESULT = "wrong result"
"""One call has returned what no correct system could."""
ISOLATION = "isolation"
"""The causes violate an isolation level. The verdict has a row for each in turn, and then the reasons."""
MISSING = "missing"
REVIVED = "revived"
"""Reads keep missing a value that was written, or keep returning one that was removed."""
DISAGREEMENT = "disagreement"
"""The servers keep returning different values for one key."""
OUTAGE = "outage"
"""An operation keeps failing."""
MAY_BE_LOST = "may be lost"
"""The state of a wrong read while the value that it has missed has neither returned nor been replaced."""


class CitedCall(NamedTuple):
    """Identifies a call of a history: the client, and which of its calls it is, from 1."""

    client: str
    number: int
    name: str

    @classmethod
    def of(cls, call: Call) -> CitedCall:
        return cls(call.client, call.number, call.name)


class Evidence(NamedTuple):
    """Why a history is wrong.

    Attributes:
        symptom: One of the constants of this module.
        wrong: The latest call that shows it.
        causes: The calls that this one contradicts, such as the write of a missing value.
        values: The written values at issue.
        expected: What the wrong call should have returned, if only one result is right.
        seconds: For how long it has lasted after the last repair, if that is part of the verdict.
    """

    symptom: str
    wrong: CitedCall | None = None
    causes: tuple[CitedCall, ...] = ()
    values: tuple[int, ...] = ()
    expected: str = ""
    seconds: float = 0.0

    def to_json(self) -> dict[str, object]:
        return {
            **self._asdict(),
            "wrong": self.wrong and [*self.wrong],
            "causes": [[*cause] for cause in self.causes],
            "values": [*self.values],
            "seconds": float(self.seconds),  # An assumed limit is of a subclass.
        }

    @classmethod
    def from_json(cls, data: Mapping[str, Any]) -> Evidence:
        def read_call(client: object, number: int, name: object) -> CitedCall:
            return CitedCall(str(client), int(number), str(name))

        return cls(
            str(data["symptom"]),
            read_call(*data["wrong"]) if data["wrong"] else None,
            tuple(read_call(*cause) for cause in data["causes"]),
            tuple(map(int, data["values"])),
            str(data["expected"]),
            float(data["seconds"]),
        )


def cite(
    symptom: str,
    wrong: Call | None,
    causes: Iterable[Call] = (),
    values: Iterable[int] = (),
    expected: str = "",
) -> Evidence:
    """Return the evidence that consists of some calls."""
    cited = tuple(dict.fromkeys(map(CitedCall.of, causes)))
    return Evidence(symptom, CitedCall.of(wrong) if wrong else None, cited, tuple(values), expected)
