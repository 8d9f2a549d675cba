"""Save the position of an exploration as JSON, and resume it in another process.

A depth-first search is saved as its stack, and a stateful search as the step that first led to each
state. Everything else is rebuilt by replaying. A header records what was explored, and must match on
resume.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import fields
from functools import partial
from typing import Any

from demi.core.errors import UsageError
from demi.core.events import Event, External, Program
from demi.core.invariant import Verdict, Violation, violation_from_json, violation_to_json
from demi.core.redaction import known_secrets
from demi.dpor.algorithms import DelayWalk, StateSearch
from demi.dpor.dependence import Footprint
from demi.dpor.depth_first import Node, Walk
from demi.dpor.optimal import OptimalWalk, Planned
from demi.dpor.optimal import Saved as OptimalNode
from demi.dpor.parallel import Part, RemainingTasks, SubtreeTask
from demi.dpor.result import Result, Saved
from demi.dpor.state_stack import Space
from demi.dpor.tally import SearchEnd
from demi.interpose.payload import to_json
from demi.scheduler.record import Taken

VERSION = 2
RULES = 3
"""The version of what an exploration may skip. A saved one starts over once this has increased."""
Searches = Walk | OptimalWalk | DelayWalk


def header(space: Space, algorithm: str) -> dict[str, object]:
    """Describe the target, program, algorithm and bounds, for the header of a saved search."""
    setup = space.setup
    target = setup.subject.target
    can = space.world.capabilities
    redact = known_secrets().stand_ins.data
    return {
        "demi": "explore",
        "version": VERSION,
        "target": target.name,
        "target_version": target.version(setup.subject.config),
        "config": redact(to_json(setup.subject.config)),
        "network": can.network,
        "timers": can.timers,
        "machine": can.machine,
        "program": [[one.id, redact(to_json(one.args))] for one in space.externals],
        "prefix": [item.id if isinstance(item, External) else list(item) for item in setup.prefix],
        "seed": setup.seed,
        "algorithm": algorithm,
        "bounds": str(setup.bounds),
        "global": setup.watched,
        "commutes": setup.use_hook,
        "rules": RULES,
        **({"final_inputs": setup.final_inputs} if setup.final_inputs else {}),
    }


def can_resume(walk: object) -> bool:
    """Return whether `save` supports this search. Optimal DPOR with a `commutes` hook cannot be saved."""
    return not isinstance(walk, OptimalWalk) or walk.space.relation.hook is None


def save(walk: Searches, algorithm: str) -> dict[str, object]:
    """Return the state of an interrupted depth-first search as JSON."""
    space = walk.space
    tally = walk.tally
    place: dict[str, object]
    if isinstance(walk, DelayWalk):
        place = {"last": walk.last, "classes": sorted(walk.classes)}
    elif isinstance(walk, Walk):
        place = {"stack": [_encode_node(node) for node in walk.stack]}
    else:
        place = {"stack": [_encode_optimal_node(node) for node in walk.stack]}
    return {
        **header(space, algorithm),
        "tails": space.relation.tails,
        "counts": [tally.executions, tally.blocked, tally.cut, tally.depth, space.total],
        "bit": sorted(space.gate.bit),
        "violations": _encode_violations(tally.violations),
        **place,
    }


def save_tasks(space: Space, part: Part, left: RemainingTasks) -> dict[str, object]:
    """Return the state of an interrupted parallel search as JSON."""
    tasks = [
        [
            [list(event) for event in task.path],
            _encode_asleep(task.asleep),
            [_encode_node(node) for node in task.stack],
        ]
        for task in left.tasks
    ]
    return {
        **header(space, "source"),
        "tails": left.tails,
        "counts": [part.executions, part.blocked, part.cut, part.depth, part.steps],
        "bit": sorted(part.bit),
        "violations": _encode_violations(part.violations),
        "tasks": tasks,
    }


def save_states(search: StateSearch, algorithm: str) -> dict[str, object]:
    """Return the state of an interrupted stateful search as JSON."""
    space = search.space
    expanded, states, _, _ = search.done
    edges = [] if search.graph is None else search.graph.steps[:expanded]
    return {
        **header(space, algorithm),
        "counts": [*search.done, space.total],
        "clocks": search.clocks,
        "bit": sorted(space.gate.bit),
        "violations": _encode_violations(search.violations),
        "states": [[parent, *event] for parent, event in search.steps[1:states]],
        "edges": [[[*duty, to] for duty, to in some] for some in edges],
    }


def load_states(saved: Saved, search: StateSearch) -> None:
    """Restore a stateful search from its saved state. Raises UsageError if that is damaged."""
    space = search.space
    try:
        expanded, states, transitions, cut, steps = map(int, saved["counts"])
        found = [(int(parent), _read_event(event)) for parent, *event in saved["states"]]
        edges = [
            [((int(a), int(b), int(c), str(name)), int(to)) for a, b, c, name, to in some]
            for some in saved["edges"]
        ]
        bit = {str(name) for name in saved["bit"]}
        violations = _violations_from_json(
            saved, known_inputs(space.setup.program, space.setup.prefix)
        )
    except (KeyError, TypeError, ValueError, StopIteration) as error:
        raise _damaged_error(error) from error
    if len(found) + 1 != states or any(
        parent >= number for number, (parent, _) in enumerate(found, 1)
    ):
        raise _damaged_error(ValueError("its list of states is inconsistent"))
    search.resume(found, (expanded, states, transitions, cut))
    search.violations.update(violations)
    space.total = steps
    space.gate.bit.update(bit)
    if search.graph is not None:
        search.graph.steps[: len(edges)] = edges


def _encode_violations(
    violations: Mapping[str, tuple[Violation, tuple[Taken, ...]]],
) -> list[object]:
    """Encode violations and their schedules as JSON."""
    return [
        [violation_to_json(violation), [_encode_choice(choice) for choice in choices]]
        for violation, choices in violations.values()
    ]


def check(saved: Saved, space: Space, algorithm: str) -> None:
    """Raise UsageError, naming the first difference, if a saved search does not match this one."""
    now = header(space, algorithm)
    saved = {"machine": 1, **saved}  # This migrates the files up to 0.10.0, which left out a 1.
    since = to_json(dict(space.setup.subject.target.since))
    config = saved.get("config")
    if isinstance(config, dict):  # Settings that are newer than the search have their old meaning.
        saved = {**saved, "config": {**since, **config}}
        now["config"] = {**since, **to_json(dict(space.setup.subject.config))}
    saved, now = known_secrets().stand_ins.data((saved, now))
    for name, value in now.items():
        if saved.get(name) != value:
            raise UsageError(
                f"cannot resume: {name} was {saved.get(name)!r} and is {value!r}",
                remedy="resume with the target, settings and bounds of the interrupted run, or start over",
            )


def load(saved: Saved, walk: Searches) -> None:
    """Restore a depth-first search from its saved state. Raises UsageError if that is damaged."""
    space = walk.space
    tally = walk.tally
    if "tasks" in saved:
        raise UsageError(
            "cannot resume: the exploration was saved by several worker processes",
            remedy="resume it with -j 2 or more",
        )
    try:
        if isinstance(walk, DelayWalk):
            last, classes = saved["last"], set(map(int, saved["classes"]))
            walk.last = None if last is None else tuple(map(int, last))
            again = partial(walk.classes.update, classes)
        elif isinstance(walk, Walk):
            again = partial(walk.rebuild, [_read_node(node) for node in saved["stack"]])
        else:
            again = partial(walk.rebuild, [_read_optimal_node(node) for node in saved["stack"]])
        executions, blocked, cut, depth, steps = saved["counts"]
        bit = {str(name) for name in saved["bit"]}
        violations = _violations_from_json(
            saved, known_inputs(space.setup.program, space.setup.prefix)
        )
    except (KeyError, TypeError, ValueError, StopIteration) as error:
        raise _damaged_error(error) from error
    again()
    tally.violations.update(violations)
    tally.executions = executions
    tally.blocked = blocked
    tally.cut = cut
    tally.depth = depth
    space.total = steps
    if isinstance(walk, DelayWalk) and walk.last:
        space.total -= len(walk.last)  # The last run is replayed, and must not be counted twice.
    space.gate.bit.update(bit)


def load_tasks(saved: Saved, space: Space) -> tuple[Part, RemainingTasks]:
    """Decode the result of `save_tasks`. Raises UsageError if it is damaged."""
    part = Part()
    if "stack" in saved:
        raise UsageError(
            "cannot resume: the exploration was saved by a single process",
            remedy="resume it with -j 1",
        )
    try:
        tasks = [
            SubtreeTask(
                tuple([_read_event(event) for event in path]),
                _read_asleep(asleep),
                tuple([_read_node(node) for node in stack]),
            )
            for path, asleep, stack in saved["tasks"]
        ]
        part.executions, part.blocked, part.cut, part.depth, part.steps = saved["counts"]
        part.bit.update(saved["bit"])
        part.violations.update(
            _violations_from_json(saved, known_inputs(space.setup.program, space.setup.prefix))
        )
    except (KeyError, TypeError, ValueError, StopIteration) as error:
        raise _damaged_error(error) from error
    return part, RemainingTasks(bool(saved.get("tails")), tasks)


def save_shares(found: Result, share: int, whole: Result | None) -> Saved | None:
    """Return the resumable state of a stopped `search_each_division`, or None if it cannot be resumed.
    `share` is the index of the sub-search that was running.

    Args:
        found: The result of that division.
        whole: The merged result of the earlier ones.
    """
    if found.resume is None or whole is None:
        return found.resume and {**found.resume, "share": share}
    plain = {name: getattr(whole, name) for name in _PLAIN}
    violations = _encode_violations(
        {violation.fingerprint: (violation, choices) for violation, choices in whole.violations}
    )
    ends = {"verdict": whole.verdict.value, "ended": whole.ended.value, "violations": violations}
    return {**found.resume, "share": share, "whole": {**plain, **ends}}


_PLAIN = tuple(
    member.name
    for member in fields(Result)
    if member.name not in ("verdict", "ended", "violations", "resume", "notes")
)


def load_shares(saved: Saved | None, externals: Sequence[External]) -> tuple[int, Result | None]:
    """Return the index of the sub-search at which `search_each_division` resumes, and the merged result
    of the earlier ones or None. Raises UsageError if the saved state is damaged.
    """
    if saved is None or "whole" not in saved:
        return (0 if saved is None else int(saved.get("share", 0))), None
    try:
        whole = dict(saved["whole"])
        violations = _violations_from_json(whole, externals)
        whole["verdict"], whole["ended"] = Verdict(whole["verdict"]), SearchEnd(whole["ended"])
        return int(saved["share"]), Result(**{**whole, "violations": tuple(violations.values())})
    except (KeyError, TypeError, ValueError, StopIteration) as error:
        raise _damaged_error(error) from error


def known_inputs(program: Program, prefix: Sequence[Taken]) -> list[External]:
    """Return the external events that the input ids of a saved search can refer to."""
    return [*program.externals(), *[item for item in prefix if isinstance(item, External)]]


def _violations_from_json(
    saved: Saved, known: Sequence[External]
) -> dict[str, tuple[Violation, tuple[Taken, ...]]]:
    """Decode the violations of a saved search, by fingerprint."""
    violations = {}
    for violation, choices in saved["violations"]:
        found = violation_from_json(violation)
        violations[found.fingerprint] = (
            found,
            tuple([_read_choice(choice, known) for choice in choices]),
        )
    return violations


def _damaged_error(error: Exception) -> UsageError:
    """Build the error for a saved search that cannot be decoded."""
    return UsageError(f"cannot resume: the saved search is damaged ({error!r})")


def _read_event(numbers: Any) -> Event:
    """Decode an event from its list of four numbers."""
    kind, node, peer, n = map(int, numbers)
    return kind, node, peer, n


def _encode_node(node: Node) -> list[object]:
    """Encode a node of a depth-first search as JSON."""
    event, asleep, planned = node
    return [list(event), _encode_asleep(asleep), [list(event) for event in planned]]


def _read_node(node: Any) -> Node:
    """Decode a node of a depth-first search."""
    event, asleep, planned = node
    return (
        _read_event(event),
        _read_asleep(asleep),
        tuple([_read_event(event) for event in planned]),
    )


def _encode_optimal_node(node: OptimalNode) -> list[object]:
    """Encode a node of an optimal-DPOR search as JSON."""
    event, asleep, tree, broke = node
    return [
        list(event),
        _encode_asleep(asleep),
        _encode_tree(tree),
        [list(event) for event in sorted(broke)],
    ]


def _read_optimal_node(node: Any) -> OptimalNode:
    """Decode a node of an optimal-DPOR search."""
    event, asleep, tree, violating = node
    broke = frozenset([_read_event(event) for event in violating])
    return _read_event(event), _read_asleep(asleep), _read_tree(tree), broke


def _encode_tree(tree: tuple[Planned, ...]) -> list[object]:
    """Encode a wakeup tree as JSON."""
    return [
        [list(event), _encode_footprint(footprint), _encode_tree(below)]
        for event, footprint, below in tree
    ]


def _read_tree(tree: Any) -> tuple[Planned, ...]:
    """Decode a wakeup tree."""
    return tuple(
        [
            (_read_event(event), _read_footprint(foot), _read_tree(below))
            for event, foot, below in tree
        ]
    )


def _encode_asleep(asleep: Mapping[Event, Footprint]) -> list[object]:
    """Encode a sleep set as JSON."""
    return [[list(event), *_encode_footprint(footprint)] for event, footprint in asleep.items()]


def _read_asleep(asleep: Any) -> dict[Event, Footprint]:
    """Decode a sleep set."""
    return {_read_event(event): _read_footprint(footprint) for event, *footprint in asleep}


def _encode_footprint(footprint: Footprint) -> list[object]:
    """Encode a footprint as JSON, with its bit sets in hexadecimal."""
    return [
        hex(footprint.writes),
        hex(footprint.reads),
        list(footprint.process),
        footprint.content,
        hex(footprint.pushed),
    ]


def _read_footprint(footprint: Any) -> Footprint:
    """Decode a footprint."""
    writes, reads, process, content, pushed = footprint
    return Footprint(
        int(writes, 16), int(reads, 16), tuple(map(int, process)), int(content), int(pushed, 16)
    )


def _encode_choice(choice: Event | External) -> object:
    """Encode one choice of a schedule: an external event by its id, and any other as four numbers."""
    return choice.id if isinstance(choice, External) else list(choice)


def _read_choice(choice: object, known: Sequence[External]) -> Event | External:
    """Decode one choice of a schedule, looking up external events in `known`."""
    if not isinstance(choice, str):
        return _read_event(choice)
    return next(external for external in known if external.id == choice)
