"""Half an answer arrives at once: so no earlier message of its connection may still be on its way."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

import demi
from demi.core.calls import REQUEST, RESPONSE
from demi.faults.recognize import kind_of
from demi.interpose.network.service_faults import ServiceFaults


class Faults(ServiceFaults):
    """The choice of a victim, without a world."""

    __slots__ = ("_wire",)

    def __init__(self, flight: list[tuple[str, str]]) -> None:
        self._wire: Any = SimpleNamespace(
            between=lambda src, dst: list(range(len(flight))),
            packet=lambda at: SimpleNamespace(kind=flight[at][1], call="", data=b"", label=""),
            way=lambda at: flight[at][0],
            repeatable=lambda packet: False,
            connects=lambda packet: False,
        )


@pytest.mark.parametrize(
    ("flight", "halved", "changed"),
    [
        ([("one", RESPONSE)], 0, 0),
        (
            [
                (
                    "one",
                    "",
                ),
                ("one", RESPONSE),
            ],
            None,
            1,
        ),
        ([("one", ""), ("one", RESPONSE), ("two", RESPONSE)], 2, 1),
        ([("one", REQUEST), ("two", "")], None, None),
    ],
)
def test_half_an_answer_overtakes_nothing(
    flight: list[tuple[str, str]], halved: int | None, changed: int | None
) -> None:
    faults = Faults(flight)
    for fault in (demi.slow_body("c", "s"), demi.reset_midway("c", "s")):
        assert faults._victim(kind_of(fault), fault, (0, 1)) == halved
    fault = demi.fail_after("c", "s")
    assert faults._victim(kind_of(fault), fault, (0, 1)) == changed
