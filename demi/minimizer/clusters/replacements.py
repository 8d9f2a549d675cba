"""List the edits that put one long fault in the place of several.

Removals cannot reach the one fault that has the effect of a storm, if the run never had it. A *stretch* is a
row of injections during which some fault is always in force.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import replace
from itertools import product

from demi.faults.recognize import is_fault, is_repair, kind_of
from demi.history.clusters.steps import InjectionStep, Step, StepList
from demi.minimizer.clusters.candidate import GAP_SECONDS, WATCH_SECONDS
from demi.minimizer.clusters.edits import list_faults
from demi.minimizer.clusters.shrink import Edit, Edits
from demi.scheduler.strategies.long_faults import LONG_SECONDS, LongFault

HELD = "held#"
"""The group of a fault that the original did not have begins with this."""


def has_replacement(run: StepList) -> bool:
    return any(step.group.startswith(HELD) for step in run.steps)


def list_replacements(
    run: StepList, declared: Mapping[str, Sequence[LongFault]], least_seconds: float
) -> Edits:
    """Yield the shorter lists with long faults. A fault lasts at least so long if it replaces all others."""
    edits = [*_list_held_stretches(run, declared), *_list_joined_faults(run)]
    if run.injections:
        edits += _list_plain_runs(run, declared, max(least_seconds, sum(LONG_SECONDS) / 2))
    shorter = (edit for edit in edits if len(edit.steps.injections) < len(run.injections))
    return (edit for edit in shorter if len(list_faults(edit.steps)) <= len(list_faults(run)))


def _list_stretches(run: StepList) -> list[list[InjectionStep]]:
    ends = {step.group: step.position for step in run.injections}
    stretches: list[list[InjectionStep]] = []
    end = 0
    for step in run.injections:
        if step.position > end:
            stretches.append([])
        stretches[-1].append(step)
        end = max(end, ends[step.group])
    return stretches


def _list_victims(steps: Sequence[InjectionStep]) -> list[str]:
    """Return the server that leads before some injections, and the one that they hit most often."""
    hits = Counter(node for step in steps for node in step.external.nodes)
    most_hit = (node for node, _ in hits.most_common(1))
    return [*filter(None, dict.fromkeys([steps[0].leader, *most_hit]))]


def _rank_faults(faults: Sequence[LongFault], like: Sequence[InjectionStep]) -> list[LongFault]:
    """Return the smallest of a node's long faults, first those of the kinds that they are to replace.

    A kind that the search draws seldom is worth a run only if it is one of those.
    """
    seen = {kind_of(step.external) for step in like}
    smallest = [fault for fault in faults if fault.size == faults[0].size]
    usual = max((fault.weight for fault in smallest), default=0)
    alike = [fault for fault in smallest if kind_of(fault.begin[0]) in seen]
    others = [fault for fault in smallest if fault.weight == usual and fault not in alike]
    # A restart adds the code of a start, and so is the likeliest to lead to another bug.
    return [*alike, *sorted(others, key=lambda fault: fault.stops_node)]


def _hold(fault: LongFault, first: Step, last: Step) -> list[Step]:
    """Return the steps of a fault that begins in the place of one step, and ends in that of another."""
    group = f"{HELD}{first.position}"
    return [
        InjectionStep(step.seconds, step.position, group, step.leader, replace(event, group=group))
        for step, events in ((first, fault.begin), (last, fault.repair))
        for event in events
    ]


def _list_held_stretches(run: StepList, declared: Mapping[str, Sequence[LongFault]]) -> Edits:
    """Hold one fault for as long as a stretch has lasted, and at least until its effect can show."""
    for stretch in _list_stretches(run):
        first, last = stretch[0], stretch[-1]
        added = max(0.0, WATCH_SECONDS - (last.seconds - first.seconds))
        rest = run.without([step.group for step in stretch]).shifted(last.position, added)
        for node in _list_victims(stretch):
            for fault in _rank_faults(declared.get(node, ()), stretch)[:1]:
                held = _hold(fault, first, replace(last, seconds=last.seconds + added))
                steps = sorted([*rest.steps, *held], key=lambda step: step.position)
                yield Edit(("hold", first.position, node), replace(rest, steps=tuple(steps)))


def _list_joined_faults(run: StepList) -> Edits:
    """Leave out the repairs between the repetitions of a fault, together with those repetitions."""
    by_place: dict[object, list[InjectionStep]] = {}
    for step in run.injections:
        if (kind := kind_of(step.external)) is not None:
            repair = kind if is_repair(step.external) else kind.repair
            by_place.setdefault((repair, step.external.nodes), []).append(step)
    for first, *later in by_place.values():
        if later and is_fault(first.external) and is_repair((last := later[-1]).external):
            repair_step = replace(
                last, group=first.group, external=replace(last.external, group=first.group)
            )
            steps = (repair_step if step is last else step for step in run.steps)
            joined = tuple(step for step in steps if step not in later[:-1])
            yield Edit(("join", first.position), replace(run, steps=joined), doubt=1)


def _list_plain_runs(
    run: StepList, declared: Mapping[str, Sequence[LongFault]], seconds: float
) -> Edits:
    """Replace all steps by one long fault, or by that and a second one on any server that may lead then."""
    first = run.injections[0]

    def make_run(*faults: LongFault) -> StepList:
        steps: list[Step] = []
        began = first.seconds
        for number, fault in enumerate(faults):
            position = first.position + 2 * number
            begin = Step(began, position, "", "" if number else first.leader)
            steps += _hold(fault, begin, Step(began + seconds, position + 1, "", ""))
            began += seconds + GAP_SECONDS
        return replace(run, steps=tuple(steps), end=replace(run.end, seconds=began))

    victim = _list_victims(run.injections)[0]
    faults = _rank_faults(declared.get(victim, ()), run.injections)
    for fault in faults:
        yield Edit(("one fault", fault.kind), make_run(fault))
    for fault, node in product(faults, declared):
        # The last is a crash, if there is one, and that makes another server take over.
        for second in _rank_faults(declared[node], run.injections)[-1:]:
            yield Edit(("two faults", fault.kind, node), make_run(fault, second), doubt=1)
