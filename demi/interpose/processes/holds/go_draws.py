"""Record the numbers that a Go program draws from `math/rand`, or replace those of one source line."""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from typing import NamedTuple

from demi.core.locations import CodePoint
from demi.interpose.processes.holds.program_lines import ProgramLines
from demi.interpose.processes.tracer.processor import instructions

MAX_DRAWS = 5000
"""Each costs two stops, so a run follows no more."""
_SOURCE = re.compile(r"math/rand(/v2)?\.\(?\*?runtimeSource\)?\.")


class Draw(NamedTuple):
    """One random number of 64 bits, and its callers in the program's own code, innermost first."""

    stack: tuple[CodePoint, ...]
    value: int


class FixedDraws(NamedTuple):
    """The first numbers that one line gets. Without a line, the draws are only recorded."""

    line: CodePoint | None = None
    values: tuple[int, ...] = ()


@dataclass(slots=True)
class DrawLog:
    """The draws of one run."""

    fixed: FixedDraws
    draws: list[Draw] = field(default_factory=list)
    _replaced: int = 0

    def add(self, draw: Draw) -> int:
        """Record a draw, and return the number that the program is to get."""
        if draw.stack[:1] == (self.fixed.line,) and self._replaced < len(self.fixed.values):
            draw = draw._replace(value=self.fixed.values[self._replaced])
            self._replaced += 1
        self.draws.append(draw)
        return draw.value


def find_draw_addresses(program: ProgramLines) -> list[int]:
    """Return where `math/rand` has just received a number from the runtime, as it does since Go 1.22."""
    calls = (
        program.find_call(name, "runtime.rand") for name in program.symbols if _SOURCE.match(name)
    )
    return [call + instructions.CALL_SIZE for call in calls if call]
