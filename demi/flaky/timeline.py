"""Choose the lines of a failing test that a view shows: those around each hold, and what ran during it.

A line of another thread matters if it names a variable or an attribute that the held thread uses around
its hold. That is judged by the text of the lines, so two objects with an attribute of one name count alike.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from functools import cached_property
from itertools import pairwise

from demi.core.locations import CodePoint
from demi.flaky.line_names import DECLARATION, Use, alias_in, local_names, uses_in
from demi.flaky.world import is_of_harness
from demi.interpose.processes.holds.model import is_in_project
from demi.interpose.processes.holds.node import Moment
from demi.trace.locations import SourceFiles, SourceLine
from demi.trace.threads import ThreadLine

HOLDS_MAX = 4
BEFORE_MAX = 4
AFTER_MAX = 4
MEANWHILE_MAX = 12
"""The most lines of the held thread before and after a hold, and of the others during it."""
NEARBY_MAX = 30
"""The held thread uses the names of so many lines on either side of a hold."""
CONFLICTS_MAX = 2
CALLERS_MAX = 3
Uses = dict[str, Use]


class _Timeline:
    """The moments of a run, with their source lines."""

    def __init__(self, moments: Sequence[Moment], project: str) -> None:
        held = {moment.visit.path for moment in moments if moment.action == "held"}
        wanted = [
            moment
            for moment in moments
            if moment.visit.place.is_line
            and (moment.visit.path in held or is_in_project(moment.visit.path, project))
        ]
        # A compiler makes several pieces of one line, and each is visited.
        self.moments = wanted[:1] + [
            moment
            for previous, moment in pairwise(wanted)
            if moment.action != "runs"
            or (moment.visit.who, moment.visit.place[:2])
            != (previous.visit.who, previous.visit.place[:2])
        ]
        self._files = SourceFiles()
        self._locals: dict[tuple[str, str], frozenset[str] | None] = {}

    def frame(self, index: int) -> SourceLine:
        visit = self.moments[index].visit
        return self._files.source_line(CodePoint(visit.path, *visit.place[1:3]))

    def _function(self, index: int) -> tuple[str, str]:
        visit = self.moments[index].visit
        return visit.path, visit.place.function

    def uses(self, index: int) -> Uses:
        """Return the names in a line that another thread may also see, and what it does with each."""
        key = self._function(index)
        text = self.frame(index).text
        if key not in self._locals:
            self._locals[key] = local_names(
                *key, lambda owner: len(self._threads.get((key[0], owner), ())) > 1
            )
        private = self._locals[key]
        if private is None:
            private = frozenset(self._declared.get(key, ()))
        aliases = {} if alias_in(text) else self._aliases.get(key, {})
        uses: Uses = {}
        for name, use in uses_in(text):
            if name in aliases or name not in private:
                seen = aliases.get(name, name)
                uses[seen] = max(use, uses.get(seen, use))
        return uses

    @cached_property
    def _distinct_lines(self) -> list[int]:
        """One moment for each line that has run."""
        return [*{moment.visit.place: index for index, moment in enumerate(self.moments)}.values()]

    @cached_property
    def _threads(self) -> dict[tuple[str, str], set[str]]:
        """The threads that have run each function."""
        threads: dict[tuple[str, str], set[str]] = {}
        for index, moment in enumerate(self.moments):
            threads.setdefault(self._function(index), set()).add(moment.visit.who)
        return threads

    @cached_property
    def _aliases(self) -> dict[tuple[str, str], dict[str, str]]:
        """For each function, the variables that stand for an attribute."""
        aliases: dict[tuple[str, str], dict[str, str]] = {}
        for index in self._distinct_lines:
            if (alias := alias_in(self.frame(index).text)) is not None:
                aliases.setdefault(self._function(index), {})[alias[0]] = alias[1]
        return aliases

    @cached_property
    def _declared(self) -> dict[tuple[str, str], set[str]]:
        """The variables that each compiled function declares in the lines that have run."""
        declared: dict[tuple[str, str], set[str]] = {}
        for index in self._distinct_lines:
            visit = self.moments[index].visit
            text = self.frame(index).text
            if not text.startswith("return") and (match := DECLARATION.match(text)):
                names = re.findall(r"\w+", match[1] or match[2])
                declared.setdefault((visit.path, visit.place.function), set()).update(names)
        return declared

    def _own_lines(self, hold: int) -> tuple[list[int], list[int]]:
        """Return the moments of the held thread before a hold, and after it."""
        who = self.moments[hold].visit.who
        own = [index for index, moment in enumerate(self.moments) if moment.visit.who == who]
        return [index for index in own if index < hold], [index for index in own if index > hold]

    def callers(self, hold: int) -> tuple[SourceLine, ...]:
        """Return the lines that have called the function of a hold, the innermost first.

        Only a hold in Python has a stack. Otherwise a function counts as a caller if the thread has left
        it before the hold, and goes on in it afterwards, at another line than the one it entered by.
        """
        _, visit, _, known = self.moments[hold]
        if known:
            is_first = (
                known[0].function == visit.place.function
            )  # unless that is the standard library's
            outer = [point for point in known[is_first:] if not is_of_harness(point)]
            return tuple(map(self._files.source_line, outer[:CALLERS_MAX]))
        before, after = self._own_lines(hold)
        stack: dict[tuple[str, str], tuple[int, int]] = {}  # by function: its first and last moment
        for index in (*before, hold):
            function = self._function(index)
            while function in stack and next(reversed(stack)) != function:
                stack.popitem()
            stack[function] = stack.get(function, (index, index))[0], index
        stack.popitem()
        returns = {self._function(index): index for index in reversed(after)}
        callers = [
            self.frame(last)
            for function, (first, last) in reversed(stack.items())
            if function in returns and self.frame(returns[function]).line != self.frame(first).line
        ]
        return tuple(callers[:CALLERS_MAX])

    def around_hold(self, hold: int) -> dict[int, Uses]:
        """Return the moments to show for a hold, each with the names that it shares with another thread."""
        before, after = self._own_lines(hold)
        nearby = [*before[-NEARBY_MAX:], hold, *after[:NEARBY_MAX]]
        own = {index: self.uses(index) for index in nearby}
        distances: dict[str, int] = {}
        for index in sorted(
            nearby, key=lambda index: abs(nearby.index(index) - nearby.index(hold))
        ):
            for name in own[index]:
                distances.setdefault(name, len(distances))
        meanwhile = range(hold + 1, after[0] if after else len(self.moments))
        # A line in a loop is shown once for each thread.
        visits = ((self.moments[index].visit, index) for index in reversed(meanwhile))
        others = sorted({(visit.who, *visit.place[:2]): index for visit, index in visits}.values())
        uses = {index: self.uses(index) for index in others}
        # What nobody changes cannot be what the threads disagree on.
        changed = {name for one in (*uses.values(), *own.values()) for name in one if one[name]}
        shared = {
            index: {name: use for name, use in one.items() if name in distances and name in changed}
            for index, one in uses.items()
        }
        last_of_threads = {self.moments[index].visit.who: index for index in meanwhile}.values()

        def rank(index: int) -> tuple[bool, int, bool, int]:
            names = shared.get(index, {})
            nearest = min((distances[name] for name in names), default=1 << 30)
            return not any(names.values()), nearest, index not in last_of_threads, index

        chosen = sorted({*shared, *last_of_threads}, key=rank)[:MEANWHILE_MAX]
        shown = [*before[-BEFORE_MAX:], hold, *after[:AFTER_MAX], *chosen]
        found = {index: shared.get(index, {}) for index in shown}
        for name in _conflicts(hold, own, [shared.get(index, {}) for index in chosen], distances):
            using = [index for index in nearby if name in own[index] and index != hold]
            earlier = [index for index in using if index < hold]
            later = [index for index in using if index > hold]
            changing = [index for index in later if own[index][name]]
            for index in (*earlier[-1:], *(changing or later)[:1]):
                found[index] = {**found.get(index, {}), name: own[index][name]}
        return found


def _conflicts(
    hold: int, own: dict[int, Uses], others: Sequence[Uses], distances: dict[str, int]
) -> list[str]:
    """Return the names that a thread uses on both sides of its hold, and that others may change in it."""
    earlier = {name for index, uses in own.items() if index < hold for name in uses}
    later = {name for index, uses in own.items() if index > hold for name in uses}
    changed = {name for uses in others for name in uses if uses[name]}
    return sorted(earlier & later & changed, key=distances.__getitem__)[:CONFLICTS_MAX]


def select_lines(moments: Sequence[Moment], project: str) -> list[ThreadLine]:
    """Return the lines to store in the trace of a test, given all that its threads have run."""
    timeline = _Timeline(moments, project)
    holds = [index for index, moment in enumerate(timeline.moments) if moment.action == "held"]
    chosen: dict[int, Uses] = {}
    for hold in holds[-HOLDS_MAX:]:
        for index, names in timeline.around_hold(hold).items():
            chosen[index] = chosen.get(index) or names
    lines = []
    previous = -1
    for index in sorted(chosen):
        action, visit, nanoseconds, _ = timeline.moments[index]
        seconds = round((nanoseconds - moments[0].nanoseconds) / 1e9, 6)
        shared = tuple(name.lstrip(".") for name in chosen[index])
        frame = timeline.frame(index)
        skipped = index - previous - 1
        is_change = any(chosen[index].values())
        callers = timeline.callers(index) if action == "held" else ()
        lines.append(
            ThreadLine(visit.who, action, frame, shared, seconds, skipped, is_change, callers)
        )
        previous = index
    return lines
