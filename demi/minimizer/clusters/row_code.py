"""Give the rows of a causal sequence their stacks and source lines, and choose the leads to show."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import cached_property
from itertools import dropwhile

from msgspec.structs import replace

from demi.core.function_names import without_logger
from demi.core.locations import SENDS, UNUSUAL, WRITES, CodePoint, Suspension, find_log_write
from demi.minimizer.clusters.code_facts import CodeFacts
from demi.minimizer.clusters.leads import FAULTED, UNHARMED, Lead
from demi.trace.clusters.sequence import StepCode
from demi.trace.locations import Location, SourceFiles
from demi.trace.message_names import count_helpers
from demi.trace.model import Trace

MAX_LEADS = 8
MAX_WAITS = 3
LEAD_ROWS = 3
MAX_FRAMES = 10
MAX_UNUSUAL_LINES = 24
MAX_EFFECTS = 2


def choose_lead_rows(leads: Sequence[Lead]) -> list[int]:
    """Return the steps of the best leads, with one of a faulted node during its fault and one after it.

    A restart is left out, since it has a row anyway.
    """
    leads = [lead for lead in leads if not lead.is_restart]
    during = [lead for lead in leads if lead.phase == FAULTED]
    after = [lead for lead in leads if lead.phase not in (FAULTED, UNHARMED)]
    ordered = *leads[:1], *after[:1], *during[:1], *leads
    return [*dict.fromkeys(lead.position for lead in ordered)][:LEAD_ROWS]


def find_log_stack(code: CodeFacts, position: int, line: int) -> Suspension | None:
    """Return the stack that has written a line of a step's log, without the functions of its logger."""
    found = find_log_write(code.found.get(position, ()), line)
    if found is None:
        return None
    return found._replace(task="", stack=without_logger(found.stack))


class RowCode:
    """Converts what was watched in a run into the locations that its trace stores."""

    def __init__(self, trace: Trace, code: CodeFacts, leads: Sequence[Lead]) -> None:
        self._trace = trace
        self._code = code
        self._leads = leads
        self._files = SourceFiles()

    def _locate(self, found: Suspension) -> Location:
        frames = tuple(map(self._files.source_line, found.stack[:MAX_FRAMES]))
        return Location(found.kind, self._trace.header.nodes[found.node], "", frames)

    def locate_step(self, position: int, lines: Sequence[int]) -> tuple[Location, ...]:
        """Return the code of a step, the most telling first. `lines` are those of its log that are shown."""
        code = self._code
        logs = [one for line in lines or (0,) if (one := find_log_stack(code, position, line))]
        ranked = [lead.found for lead in self._leads if lead.position == position]
        unusual = [*dict.fromkeys([*ranked, *_begin_blocks(code.list_unusual(position))])]
        is_for_log = lines and position not in choose_lead_rows(self._leads)
        stacks = *(logs if is_for_log else ()), *unusual[:MAX_UNUSUAL_LINES], *logs
        effects = [*map(self._locate, self._list_effects(position))]
        if not stacks:  # The row is named after its first stack.
            effects[:0] = filter(None, map(self._without_helpers, effects[:1]))
        return tuple(dict.fromkeys((*map(self._locate, stacks), *effects)))

    def list_leads(self) -> tuple[StepCode, ...]:
        """Return the best lead of each of the likeliest functions."""
        best: dict[str, Lead] = {}
        for lead in self._leads:
            best.setdefault(lead.found.stack[0].function.partition(".func")[0], lead)
        shown = [*best.values()][:MAX_LEADS]
        return tuple(StepCode(lead.position + 1, self._locate(lead.found)) for lead in shown)

    def _list_effects(self, position: int) -> list[Suspension]:
        """Return the first stacks at which a step writes, and then those at which it sends."""
        found = self._code.found.get(position, ())
        by_kind = ([one for one in found if one.kind == kind] for kind in (WRITES, SENDS))
        return [one for same in by_kind for one in same[:MAX_EFFECTS]]

    @cached_property
    def _effect_stacks(self) -> set[tuple[str, ...]]:
        found = (one for step in self._code.found.values() for one in step)
        stacks = {one.stack for one in found if one.kind in (WRITES, SENDS)}
        return {tuple(frame.function for frame in stack) for stack in stacks}

    def _without_helpers(self, location: Location) -> Location | None:
        """Return a stack from the function that decides on its write or message.

        Return None if the whole stack only passes that on, like one of a thread that flushes a buffer.
        """
        names = tuple(frame.function for frame in location.frames)
        helpers = count_helpers(names, {names, *(one[: len(names)] for one in self._effect_stacks)})
        frames = (
            *dropwhile(lambda frame: "<lambda>" in frame.function, location.frames[helpers:]),
        )
        is_telling = len(frames) > 1 or frames == location.frames
        return replace(location, frames=frames) if is_telling else None

    def list_waits(self) -> tuple[StepCode, ...]:
        """Return where the servers wait in a hang, each with the step in which it seems to begin."""
        best: dict[CodePoint, Suspension] = {}
        for wait in sorted(self._code.waits, key=self._rank_wait):
            best.setdefault(wait.stack[0], wait)
        shown = [*best.values()][:MAX_WAITS]
        return tuple(StepCode(self._find_start(wait) + 1, self._locate(wait)) for wait in shown)

    def _rank_wait(self, wait: Suspension) -> tuple[int, bool, int]:
        """Of the waits that passing runs have least, a later one often only waits for an earlier one."""
        is_routine = wait.stack[0] in self._code.routine
        return self._code.count_passing(wait), is_routine, self._find_start(wait)

    def _find_start(self, wait: Suspension) -> int:
        """Return the last step that was seen to run a wait's line, or else its function, or its node."""
        line = wait.stack[0]
        node = self._trace.header.nodes[wait.node]
        ran = [
            (one.stack[0] == line, position)
            for position, found in self._code.found.items()
            for one in found
            if (one.kind, one.node, one.stack[0].function) == (UNUSUAL, wait.node, line.function)
        ]
        own = (at for at, entry in enumerate(self._trace) if entry.name.node == node)
        if not ran:
            return max(own, default=0)
        _, position = max(ran)
        return position


def _begin_blocks(lines: Sequence[Suspension]) -> Iterator[Suspension]:
    """Yield the lines that do not directly follow another of them in the source."""
    places = {(one.stack[0].path, one.stack[0].line) for one in lines}
    return (one for one in lines if (one.stack[0].path, one.stack[0].line - 1) not in places)
