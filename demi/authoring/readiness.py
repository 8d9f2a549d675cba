"""Wait until a system is ready, and report one that never is."""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import dataclass
from typing import ClassVar

from demi.authoring.properties import PropertyInvariant
from demi.core.error_lines import OTHER_USER, find_start_error, refuses_root
from demi.core.errors import NotReadyError, TargetError
from demi.core.events import Wait
from demi.core.invariant import Detail, Failure, Memory, View
from demi.core.locations import WORKLOAD_CLIENT
from demi.core.phase import STARTING, set_phase
from demi.faults.clusters.point_remarks import NEVER_READY
from demi.faults.clusters.points import is_under_way

START_SECONDS = 60.0
QUOTED_LINES = 2
LINE_CHARACTERS = 200
_DISTURBED = "a fault point has hit the start"
_ERROR = re.compile(r"error|exception|panic|fatal", re.I)
USUAL_START_SECONDS = 15.0
"""Operations fail during any start, so the progress line names them only after so many virtual seconds."""


def quote_last_output(view: View) -> str:
    """Return sentences with the last lines of each server, and its first error if others have followed."""
    servers_by_output: dict[str, list[str]] = {}
    for name in view.names:
        if name == WORKLOAD_CLIENT:  # What is missing already quotes it.
            continue
        lines = [line.strip() for line in view.printed(name) if line.strip(" ^~")]
        last = lines[-QUOTED_LINES:]
        first = find_start_error(lines)
        errors = [first] if first else [line for line in lines if _ERROR.search(line)][-1:]
        shown = [line for line in errors if line not in last] + last
        output = " | ".join(line[:LINE_CHARACTERS] for line in shown)
        servers_by_output.setdefault(output, []).append(name)
    return "".join(
        f". The last output of {', '.join(names)}: {output or 'none'}"
        for output, names in servers_by_output.items()
    )


@dataclass(frozen=True, slots=True)
class Readiness(PropertyInvariant):
    """Raises TargetError unless a function of the view returns None within so many virtual seconds.

    A system that does not start has shown nothing, so that is no violation. The memory is whether the
    system has been ready, or `_DISTURBED`: after a fault point, a start that fails is a finding.
    """

    seconds: float = START_SECONDS
    has_begun: Callable[[View], bool] = lambda view: True
    """Whether the programs that it waits for have been started."""
    earlier: tuple[Readiness, ...] = ()
    """What a run waits for first. Until those hold, the programs that this one needs may not have started."""
    can_be_violated: ClassVar[bool] = False

    @property
    def wait(self) -> Wait:
        """The item with which a run begins."""
        return Wait(condition=self.name)

    def holds(self, view: View) -> bool:
        return self.judge.evaluate(view, view) is None

    def describe_missing(self, view: View) -> str:
        """Return what the system still lacks, with the last output of its servers, or "" if it is ready."""
        if (missing := self.judge.evaluate(view, view)) is None:
            return ""
        causes = (check.judge.evaluate(view, view) for check in self.earlier)
        return f"{next(filter(None, causes), missing).text}{quote_last_output(view)}"

    def start(self) -> Memory:
        return False

    def explain_crash(self, failure: Failure, memory: Memory, view: View) -> None:
        """Raise TargetError if a program has ended before the system was ever ready."""
        if not memory:
            first = find_start_error(view.printed(failure.node))
            is_quoted = all(part in failure.message for part in first.split(" / "))
            # The lines between the two are mostly those of a stack.
            output = (
                failure.message
                if is_quoted
                else f"{first} ... {failure.message.rpartition(' / ')[2]}"
            )
            raise TargetError(
                f"{failure.node} ended ({failure.error}) before the system was ready",
                where=f"{failure.where}: {output}",
                remedy=OTHER_USER
                if refuses_root(output)
                else "run its command by hand, and correct it",
            )

    def check(self, view: View, memory: Memory) -> tuple[Memory, Detail | None]:
        if memory is True:
            return True, None
        missing = self.judge.evaluate(view, view)
        if missing is None:
            set_phase("")
            return True, None
        if is_under_way(view.faults):
            memory = _DISTURBED
        is_in_time = view.run_facts().now() < self.seconds and not view.quiescent()
        if is_in_time or not self.has_begun(view):
            is_usual = view.run_facts().now() < min(USUAL_START_SECONDS, self.seconds / 2)
            set_phase(STARTING if is_usual else f"{STARTING}; {missing.text}")
            return memory, None
        set_phase("")
        if memory:
            text = f"the system never becomes ready: {self.describe_missing(view)}"
            return memory, Detail((), text, NEVER_READY)
        raise NotReadyError(
            f"the system was not ready within {self.seconds:g} virtual seconds:"
            f" {self.describe_missing(view)}",
            remedy="correct the commands, or allow more time for a system that is slow to start",
        )
