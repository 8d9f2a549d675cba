"""The conformance tests of plug-ins pass for what demi brings, and fail for what breaks a promise."""

from __future__ import annotations

import itertools
import runpy
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

import demi
from demi import plugins
from demi.conformance import check_exporter, check_framing, check_pass, check_strategy, check_target
from demi.core.errors import DivergenceError
from demi.core.events import Event
from demi.core.world import Step
from demi.export.registry import FORMATS
from demi.interpose.framing.base import Frame, Header, Lines, length_prefixed
from demi.minimizer.pipelines.default import find_pipeline
from demi.scheduler.strategies.base import STRATEGIES, make_strategy
from demi.targets.samples.bank import W1

DEFAULT = find_pipeline("default")
PASSES = {**DEFAULT.once, **DEFAULT.rounds, **DEFAULT.last}


def test_the_strategy_that_contributors_are_shown() -> None:
    root = Path(__file__).parent.parent
    example = root / "examples/strategy.py"
    runpy.run_path(str(example))["test_it_keeps_what_a_strategy_promises"]()


def test_targets() -> None:
    check_target(W1)


@pytest.mark.parametrize("name", STRATEGIES)
def test_strategies(name: str) -> None:
    check_strategy(lambda profile, depth: make_strategy(name, profile, depth))


@pytest.mark.parametrize("name", PASSES)
def test_passes(name: str) -> None:
    check_pass(PASSES[name])


@pytest.mark.parametrize("name", FORMATS)
def test_exporters(name: str) -> None:
    check_exporter(FORMATS[name])


def test_framings() -> None:
    check_framing(Lines(), [b"GET x\nPUT y 1\n"])
    check_framing(length_prefixed(2), [b"\0\3abc\0\0\0\1x"])
    check_framing(Header(2, lambda head: 2 + head[1]), [b"a\3abcb\0"])


# ---- what breaks a promise


class _Numbered(demi.Node):
    """Remembers a number that no other world gets."""

    numbers = itertools.count()

    def on_message(self, ctx: demi.Context, sender: str, msg: str) -> None:
        self.number = next(self.numbers)


def test_a_target_that_does_not_repeat() -> None:
    numbered = demi.actors("numbered", {"n": _Numbered}, items=(1, 1))

    @numbered.input
    def go() -> str:
        return "go"

    with pytest.raises(DivergenceError, match="numbered seed 1: the run does not repeat"):
        check_target(numbered)


class _Blind:
    """Chooses an event that was enabled once."""

    name, offers = "blind", False

    def begin(self, world: Any, seed: int, boot: Step) -> bool:
        self.first: Event | None = None
        return True

    def choose(self, enabled: Sequence[Event], last: Step | None) -> Event | None:
        self.first = self.first or enabled[0]
        return self.first

    def draw(self, kind: str, bound: int) -> int:
        return 0


def test_a_strategy_that_chooses_what_is_not_enabled() -> None:
    with pytest.raises(AssertionError, match="not enabled"):
        check_strategy(lambda profile, depth: _Blind())


def test_an_exporter_that_does_not_end_its_last_line() -> None:
    written = replace(FORMATS["text"], write=lambda source: "a")
    with pytest.raises(AssertionError, match="end with a newline"):
        check_exporter(written)


class _Hasty:
    """Takes every send for a message."""

    def feed(self, data: bytes) -> list[Frame]:
        return [Frame("part", data)]

    def rest(self) -> bytes:
        return b""


def test_a_framing_that_depends_on_how_it_was_sent() -> None:
    with pytest.raises(AssertionError, match="ends after 1 bytes"):
        check_framing(_Hasty, [b"whole"])


def test_what_plug_ins_need_has_one_place() -> None:
    found = {name: getattr(plugins, name) for name in plugins.__all__}
    assert found["ExportFormat"] is not found["ImportFormat"]
    assert found["Pipeline"]("nothing").doc == "nothing"
