"""Find the code that reacts to a fault: what a failing run executes, and the same run without it does not.

A client that mishandles a fault usually fails much later, when no stack shows the handler any more. Both
runs are therefore repeated while the program lists its lines, which Python and Node can do.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence, Set
from enum import IntEnum
from itertools import groupby, pairwise

from demi.core.locations import CodePoint
from demi.flaky.fault_world import FaultWorld
from demi.flaky.line_names import Use, local_names, uses_in
from demi.flaky.outcomes import Ending
from demi.flaky.runs import HoldSchedule, Run, Runner
from demi.flaky.world import NODE, RunInput, is_of_harness
from demi.interpose.processes.holds.node import Survey
from demi.interpose.processes.languages.node_sites import read_words_run
from demi.interpose.processes.languages.stacks import is_standard_library
from demi.trace.locations import SourceFiles
from demi.trace.reaction import ReactingFunction, Reaction

LINES_MAX = 2
CALLERS_MAX = 6
FUNCTIONS_MIN = 4
FUNCTIONS_MAX = 8
"""Functions that only compute something fill a list up to the first number."""
Stacks = Mapping[CodePoint, Sequence[CodePoint]]
"""Lines in the order in which they first ran, each with its callers."""

_IDLE = re.compile(
    r"[#/*]|(async )?(function|def)\b|(try|else|finally|pass|break|continue)\W*$|\W*(else\W*)?$"
    r"|(\w+\.)*(_?log(ger|ging)?|_?debug|console|warnings|print)[.(]"
)
_ASSIGNED_IN_JAVASCRIPT = re.compile(
    r"(?:^|\(|, |&& |\) )([\w.#]+)(?:\[[^]]*\])? ?(?:(?:[-+*/|&]|\|\||\?\?)?=(?![=>])|\+\+|--)"
    r"|^(delete|__classPrivateFieldSet)\b"  # The second is how TypeScript assigns to a private field.
)
_DECLARED_IN_JAVASCRIPT = re.compile(r"\b(?:const|let|var) (\w+)")
_ERROR = re.compile(r"(\} )?(raise|throw|except|catch)\b")
_CALL = re.compile(r"(await |return |.*&& )?[\w.#?]+\(")


class Weight(IntEnum):
    """How likely a line is to matter, judged by its text."""

    IDLE = 0
    COMPUTES = 1
    CALLS = 2
    HANDLES_ERROR = 3
    CHANGES_STATE = 4


def weigh(text: str, is_python: bool, private: Set[str]) -> Weight:
    """Return what a line of Python or JavaScript does, given the local variables of its function."""
    if _IDLE.match(text):
        return Weight.IDLE
    if is_python:
        assigned = {name for name, use in uses_in(text) if use is Use.ASSIGNS}
    else:
        assigned = {"".join(names) for names in _ASSIGNED_IN_JAVASCRIPT.findall(text)}
    if assigned - private:
        return Weight.CHANGES_STATE
    if _ERROR.match(text):
        return Weight.HANDLES_ERROR
    return Weight.CALLS if _CALL.match(text) else Weight.COMPUTES


def select_reaction(stacks: Stacks, usual: Iterable[CodePoint] = ()) -> Reaction:
    """Group the given lines by function, and keep the functions whose lines have the highest `Weight`.

    The `usual` lines, which run without a fault too, show which variables a JavaScript function declares.
    """
    files = SourceFiles()
    by_function: dict[tuple[str, str], list[CodePoint]] = {
        (point.path, point.function): [] for point in stacks
    }
    for point in dict.fromkeys([*stacks, *usual]):
        by_function.get((point.path, point.function), []).append(point)
    turns = {point: turn for turn, point in enumerate(stacks)}
    ranks: dict[CodePoint, tuple[Weight, int]] = {}
    best: list[list[CodePoint]] = []
    for (path, function), points in by_function.items():
        texts = {point: files.source_line(point).text for point in points}
        in_python = local_names(path, function, lambda owner: False)
        private = in_python or {*_DECLARED_IN_JAVASCRIPT.findall(" ".join(texts.values()))}
        new = _without_unmatched([point for point in points if point in stacks], texts)
        for point in new:
            ranks[point] = weigh(texts[point], in_python is not None, private), turns[point]
        telling = sorted((point for point in new if ranks[point][0]), key=ranks.__getitem__)
        # Of the lines that assign to one variable, the last says what remains.
        distinct = {texts[point].partition(" = ")[0]: point for point in telling}
        if distinct:
            best.append(sorted(distinct.values(), key=ranks.__getitem__)[-LINES_MAX:])
    best.sort(key=lambda points: ranks[points[-1]])
    acting = sum(ranks[points[-1]][0] > Weight.COMPUTES for points in best)
    kept = best[-min(FUNCTIONS_MAX, max(FUNCTIONS_MIN, acting)) :]
    functions = [
        ReactingFunction(
            files.source_line(points[-1]),
            tuple(map(files.source_line, sorted(points, key=turns.__getitem__))),
            tuple(map(files.source_line, _shorten(stacks[points[-1]]))),
            ranks[points[-1]][0] is Weight.CHANGES_STATE,
        )
        for points in sorted(kept, key=lambda points: turns[points[-1]])
    ]
    return Reaction(tuple(functions), len(best) - len(functions))


def _without_unmatched(
    points: Sequence[CodePoint], texts: Mapping[CodePoint, str]
) -> list[CodePoint]:
    """Remove the `except` lines of a function that an error has only passed, so that no body follows."""
    ordered = sorted(points)
    handlers = {point for point in ordered if re.match(r"except\b.*:\s*(#.*)?$", texts[point])}
    entered = {point for point, after in pairwise(ordered) if after not in handlers}
    return [point for point in points if point not in handlers or point in entered]


def _shorten(callers: Sequence[CodePoint]) -> list[CodePoint]:
    """Return the innermost callers without recursion, and the outermost one."""
    distinct = [point for point, _ in groupby(callers)]
    return distinct if len(distinct) <= CALLERS_MAX else distinct[: CALLERS_MAX - 1] + distinct[-1:]


def find_reaction(
    runner: Runner, limits: RunInput, failure: Run, cpu_seconds: float
) -> Reaction | None:
    """Return the reaction to a run's faults, or None if the program does not list its lines, or ends
    otherwise while it does.
    """
    world = runner.world
    assert isinstance(world, FaultWorld)
    # A line of Node is known by each of its words, since one line often has several branches.
    seen: dict[tuple[CodePoint, int], Sequence[CodePoint]] = {}

    def follow(schedule: HoldSchedule) -> Run:
        survey = Survey(timeline=[], stacks={point: () for point, _ in seen})
        run = runner.run(limits, schedule, cpu_seconds, survey=None if is_node else survey)
        if is_node:
            seen.update(dict.fromkeys(read_words_run(world.folder_of(NODE)), ()))
        else:
            for point, stack in (survey.stacks or {}).items():
                if not is_standard_library(point):
                    seen[point, 0] = [one for one in stack[1:] if not is_of_harness(one)]
        return run

    with world.listing_node_lines() as is_node:
        passing = follow(failure.schedule._replace(faults=()))
        usual = [point for point, _ in seen]
        if not usual or passing.outcome.ending is not Ending.PASSED:
            return None
        if follow(failure.schedule).outcome.key != failure.outcome.key:
            return None
    new = [*seen.items()][len(usual) :]
    return select_reaction({point: callers for (point, _), callers in new}, usual)
