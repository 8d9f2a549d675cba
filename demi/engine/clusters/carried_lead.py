"""Find the deciding step of a recorded run in another run of the same failure.

The experiments that have chosen it take minutes, so they are not repeated. Instead, the new run is watched
for the same source line, or searched for the same kind of event, at the same place among the faults.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Sequence
from itertools import accumulate

from msgspec.structs import replace

from demi.core.events import Event
from demi.core.locations import UNUSUAL, CodeWatch, LineQuery, SupportsCodeWatch, Suspension
from demi.core.world import Step, World, supports
from demi.faults.recognize import kind_of_entry
from demi.render.cause import find_cause, with_deciding_step
from demi.render.clusters.sequence import describe_step
from demi.trace.deciding import CODE_LEADS, DecidingStep
from demi.trace.locations import SourceFiles
from demi.trace.masking import mask_trace
from demi.trace.model import DECIDING, Trace, with_footer_key

_FROM_EXPERIMENTS = *CODE_LEADS, "tested", "measured", "answered", "carried"
"""The bases that a run does not show by itself."""


class LeadFinder:
    """An observer of the new run, which afterwards gives its trace the lead of `original`."""

    def __init__(self, world: World, original: Trace) -> None:
        self._world = world
        self._original = original
        self._lead = lead = find_cause(original).deciding
        self._line = lead.line if lead and lead.basis in CODE_LEADS else None
        self._watch: CodeWatch | None = None
        self._step = 0
        self._hits: dict[int, Suspension] = {}

    def began(self, boot: Step) -> None:
        if self._line is not None and supports(world := self._world, SupportsCodeWatch):
            self._watch = world.watch_code(
                LineQuery(with_stacks=True, function=self._line.function)
            )

    def before(self, event: Event, enabled: Sequence[Event]) -> None:
        if self._watch is not None:
            self._watch.begin_step(event)

    def after(self, step: Step) -> None:
        self._step += 1
        if self._watch is not None:
            self._note(one for one in self._watch.take_stacks() if one.kind == UNUSUAL)

    def _note(self, stacks: Iterable[Suspension]) -> None:
        assert self._line is not None
        wanted = os.path.basename(self._line.file), self._line.line, self._line.function
        for found in stacks:
            path, line, function, _ = found.stack[0]
            if (os.path.basename(path), line, function) == wanted:
                self._hits.setdefault(self._step, found)

    def add_lead(self, run: Trace) -> Trace:
        """Return the trace of the run that has just ended, with its deciding step."""
        run = with_deciding_step(run)
        lead = self._lead
        if lead is None or not lead.step or lead.basis not in _FROM_EXPERIMENTS:
            return run
        masked = mask_trace(run)
        carried = self._find_line(masked, lead) or self._find_event(masked, lead)
        return with_footer_key(run, DECIDING, carried) if carried else run

    def _find_line(self, run: Trace, lead: DecidingStep) -> DecidingStep | None:
        is_wait = lead.basis == "blocked"
        if is_wait and self._watch is not None:
            self._hits.clear()
            self._note(self._watch.read_waits())
        if not (step := self._choose_step(run, lead, self._hits)):
            return None
        found = self._hits[step]
        node = run.header.nodes[found.node]
        what = f"{node} waits here in the end" if is_wait else describe_step(run, step)
        frames = tuple(map(SourceFiles().source_line, found.stack[: len(lead.frames)]))
        return replace(
            lead, step=step, event=run.entries[step - 1].id, what=what, node=node, frames=frames
        )

    def _find_event(self, run: Trace, lead: DecidingStep) -> DecidingStep | None:
        name = self._original.entries[lead.step - 1].name
        alike = [
            step
            for step, entry in enumerate(run, 1)
            if (entry.name.kind, entry.name.label) == (name.kind, name.label)
        ]
        if not (step := self._choose_step(run, lead, alike)):
            return None
        entry = run.entries[step - 1]
        node = entry.name.peer if lead.node == name.peer else entry.name.node
        return DecidingStep(step, entry.id, "carried", describe_step(run, step), node)

    def _choose_step(self, run: Trace, lead: DecidingStep, steps: Iterable[int]) -> int:
        """Return the step that lies most like the lead among the inputs and faults, or 0 if there is none."""
        phase, victim_runs, distance = _list_places(self._original)[lead.step - 1]
        places = _list_places(run)

        def measure(step: int) -> tuple[int, bool, int]:
            own = places[step - 1]
            return abs(own[0] - phase), own[1] != victim_runs, abs(own[2] - distance)

        # A similar step before the faults, or after another one, has nothing to do with the lead.
        wanted = _list_last_faults(self._original)[lead.step - 1]
        last_faults = _list_last_faults(run)
        return min(
            (step for step in steps if last_faults[step - 1] == wanted), key=measure, default=0
        )


def _list_last_faults(trace: Trace) -> list[object]:
    """Return for each step the kind of the last fault or repair up to it, or None."""
    kinds: list[object] = []
    last = None
    for entry in trace:
        if kind_of_entry(entry) is not None:
            last = entry.name.kind, entry.name.label
        kinds.append(last)
    return kinds


def _list_places(trace: Trace) -> list[tuple[int, bool, int]]:
    """Return for each step how many inputs and faults have come, whether the last one was for its node, and
    how many steps ago that was. Names would not do, since another server may lead in another run.
    """
    places = []
    last = 0
    for position, phase in enumerate(accumulate(int(entry.is_external) for entry in trace)):
        entry = trace.entries[position]
        last = position if entry.is_external else last
        places.append((phase, entry.name.node == trace.entries[last].name.node, position - last))
    return places
