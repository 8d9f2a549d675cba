"""Choose the lines of a failing test that a view shows: those around each hold, and what ran during it.

A line of another thread matters if it names a variable or an attribute that the held thread uses around
its hold. That is judged by the text of the lines, so two objects with an attribute of one name count alike.
"""

from __future__ import annotations

import keyword
import re
from collections.abc import Iterator, Sequence
from functools import cached_property
from itertools import pairwise

from demi.core.locations import CodePoint
from demi.interpose.processes.holds.model import is_in_project
from demi.interpose.processes.holds.node import Moment
from demi.trace.locations import SourceFiles, SourceLine
from demi.trace.threads import ThreadLine

HOLDS_MAX = 4
BEFORE_MAX, AFTER_MAX, MEANWHILE_MAX = 4, 4, 12
"""The most lines of the held thread before and after a hold, and of the others during it."""
NEARBY_MAX = 12
"""The held thread uses the names of so many lines on either side of a hold."""
_LITERAL_OR_COMMENT = re.compile(r""""(?:\\.|[^"])*"|'(?:\\.|[^'])*'|(?:#|//).*""")
_PATH = re.compile(r"(?<![\w.])[A-Za-z_]\w*(?:(?:\.|->)\w+)*(?P<next>\(|=(?!=))?")
_DECLARATION = re.compile(r"^(?:\w[\w:<>]*[ *&]+)+(\w+) *[=;]|^(?:(?:for|if) )?([\w, ]+) :=")
_WORDS = frozenset(keyword.kwlist) | {
    *("self", "cls", "this", "nil", "true", "false", "NULL", "err", "_"),
    *("int", "void", "char", "long", "static", "const", "struct", "unsigned", "auto", "bool"),
    *("func", "go", "defer", "select", "case", "default", "range", "var", "switch", "chan"),
}


def _names_in(text: str) -> Iterator[str]:
    """Yield the variables that a line uses, with a dot before an attribute: `counts` and `.size`."""
    for path in _PATH.finditer(_LITERAL_OR_COMMENT.sub("", text)):
        parts = re.split(r"\.|->", path[0].rstrip("(="))
        if path["next"]:  # The last part is a function or a keyword argument.
            parts.pop()
        if len(parts) > 1:
            yield f".{parts[-1]}"
        elif parts and parts[0] not in _WORDS:
            yield parts[0]


def _local_names(path: str, function: str) -> frozenset[str] | None:
    """Return the local variables of a Python function and its modules, or None for another language."""
    import symtable

    if not path.endswith(".py"):
        return None
    try:
        with open(path, encoding="utf-8") as file:
            module = table = symtable.symtable(file.read(), path, "exec")
    except (OSError, SyntaxError, ValueError):
        return frozenset()
    for name in function.replace(".<locals>", "").split("."):
        table = next((child for child in table.get_children() if child.get_name() == name), table)
    names = {symbol.get_name() for symbol in module.get_symbols() if symbol.is_imported()}
    if table is not module:
        inner = (symbol for child in table.get_children() for symbol in child.get_symbols())
        captured = {symbol.get_name() for symbol in inner if symbol.is_free()}
        names |= {one.get_name() for one in table.get_symbols() if one.is_local()} - captured
    return frozenset(names)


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

    def names(self, index: int) -> list[str]:
        """Return the names in a line that another thread may also see."""
        visit = self.moments[index].visit
        key = visit.path, visit.place.function
        if key not in self._locals:
            self._locals[key] = _local_names(*key)
        private = self._locals[key]
        if private is None:
            private = frozenset(self._declared.get(key, ()))
        return [name for name in _names_in(self.frame(index).text) if name not in private]

    @cached_property
    def _declared(self) -> dict[tuple[str, str], set[str]]:
        """The variables that each compiled function declares in the lines that have run."""
        declared: dict[tuple[str, str], set[str]] = {}
        first_visits = {moment.visit.place: index for index, moment in enumerate(self.moments)}
        for index in first_visits.values():
            visit, text = self.moments[index].visit, self.frame(index).text
            if not text.startswith("return") and (match := _DECLARATION.match(text)):
                names = re.findall(r"\w+", match[1] or match[2])
                declared.setdefault((visit.path, visit.place.function), set()).update(names)
        return declared

    def around_hold(self, hold: int) -> dict[int, tuple[str, ...]]:
        """Return the moments to show for a hold, each with the names that it shares with the held thread."""
        who = self.moments[hold].visit.who
        own = [index for index, moment in enumerate(self.moments) if moment.visit.who == who]
        before = [index for index in own if index < hold]
        after = [index for index in own if index > hold]
        nearby = [*before[-NEARBY_MAX:], hold, *after[:NEARBY_MAX]]
        distances: dict[str, int] = {}
        for index in sorted(
            nearby, key=lambda index: abs(nearby.index(index) - nearby.index(hold))
        ):
            for name in self.names(index):
                distances.setdefault(name, len(distances))
        meanwhile = range(hold + 1, after[0] if after else len(self.moments))
        # A line in a loop is shown once for each thread.
        visits = ((self.moments[index].visit, index) for index in reversed(meanwhile))
        others = {(visit.who, *visit.place[:2]): index for visit, index in visits}
        shared = {
            index: tuple(dict.fromkeys(name for name in self.names(index) if name in distances))
            for index in others.values()
        }
        last_of_threads = {self.moments[index].visit.who: index for index in meanwhile}.values()

        def rank(index: int) -> tuple[int, bool, int]:
            nearest = min((distances[name] for name in shared.get(index, ())), default=1 << 30)
            return nearest, index not in last_of_threads, index

        chosen = sorted({*shared, *last_of_threads}, key=rank)[:MEANWHILE_MAX]
        shown = [*before[-BEFORE_MAX:], hold, *after[:AFTER_MAX], *chosen]
        return {index: shared.get(index, ()) for index in shown}


def select_lines(moments: Sequence[Moment], project: str) -> list[ThreadLine]:
    """Return the lines to store in the trace of a test, given all that its threads have run."""
    timeline = _Timeline(moments, project)
    holds = [index for index, moment in enumerate(timeline.moments) if moment.action == "held"]
    chosen: dict[int, tuple[str, ...]] = {}
    for hold in holds[-HOLDS_MAX:]:
        for index, names in timeline.around_hold(hold).items():
            chosen[index] = chosen.get(index) or names
    lines, previous = [], -1
    for index in sorted(chosen):
        action, visit, nanoseconds = timeline.moments[index]
        seconds = round((nanoseconds - moments[0].nanoseconds) / 1e9, 6)
        shared = tuple(name.lstrip(".") for name in chosen[index])
        frame = timeline.frame(index)
        lines.append(ThreadLine(visit.who, action, frame, shared, seconds, index - previous - 1))
        previous = index
    return lines
