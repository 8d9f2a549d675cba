"""Where an exploration stands, as JSON that another process goes on from.

A depth-first search is its stack, and a stack is, per node, the step that led there, what
sleeps and what is planned; a search over states is the step that first led to each.  Everything else is
found again by taking the steps once more.

The file's header says what was explored; going on with anything else is refused.  Not here: writing files.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import fields
from functools import partial
from typing import Any

from demi.core.errors import UsageError
from demi.core.events import Event, External, Program
from demi.core.invariant import Verdict, Violation, violation_from_json, violation_to_json
from demi.dpor.algorithms import DelayWalk, StateSearch
from demi.dpor.dependence import Footprint
from demi.dpor.depth_first import Node, Walk
from demi.dpor.optimal import OptimalWalk, Planned
from demi.dpor.optimal import Saved as OptimalNode
from demi.dpor.parallel import Left, Part, SubtreeTask
from demi.dpor.result import Result, Saved
from demi.dpor.state_stack import Space
from demi.dpor.tally import SearchEnd
from demi.interpose.payload import to_json
from demi.scheduler.record import Taken

VERSION = 2
Searches = Walk | OptimalWalk | DelayWalk


def header(space: Space, algorithm: str) -> dict[str, Any]:
    """What is being explored."""
    setup = space.setup
    target = setup.subject.target
    can = space.world.capabilities
    return {
        "demi": "explore",
        "version": VERSION,
        "target": target.name,
        "target_version": target.version(setup.subject.config),
        "config": to_json(setup.subject.config),
        "network": can.network,
        "timers": can.timers,
        **({"machine": can.machine} if can.machine > 1 else {}),
        "program": [[one.id, to_json(one.args)] for one in space.externals],
        "prefix": [one.id if isinstance(one, External) else list(one) for one in setup.prefix],
        "seed": setup.seed,
        "algorithm": algorithm,
        "bounds": str(setup.bounds),
        "global": setup.watched,
        "commutes": setup.use_hook,
    }


def can_resume(walk: object) -> bool:
    """Can `save` write it down?  A hook knows steps to come, which wakeup trees hold, by number only."""
    return not isinstance(walk, OptimalWalk) or walk.space.relation.hook is None


def save(walk: Searches, algorithm: str) -> dict[str, Any]:
    """The state of an interrupted walk."""
    space, tally = walk.space, walk.tally
    place: dict[str, Any]
    if isinstance(walk, DelayWalk):
        place = {"last": walk.last, "classes": sorted(walk.classes)}
    elif isinstance(walk, Walk):
        place = {"stack": [_node(node) for node in walk.stack]}
    else:
        place = {"stack": [_optimal_node(node) for node in walk.stack]}
    return {
        **header(space, algorithm),
        "tails": space.relation.tails,
        "counts": [tally.executions, tally.blocked, tally.cut, tally.depth, space.total],
        "bit": sorted(space.gate.bit),
        "violations": _found(tally.violations),
        **place,
    }


def save_tasks(space: Space, part: Part, left: Left) -> dict[str, Any]:
    """The state of an interrupted search over several processes."""
    tasks = [
        [
            [list(event) for event in task.path],
            _asleep(task.asleep),
            [_node(node) for node in task.stack],
        ]
        for task in left.tasks
    ]
    return {
        **header(space, "source"),
        "tails": left.tails,
        "counts": [part.executions, part.blocked, part.cut, part.depth, part.steps],
        "bit": sorted(part.bit),
        "violations": _found(part.violations),
        "tasks": tasks,
    }


def save_states(search: StateSearch, algorithm: str) -> dict[str, Any]:
    """The state of an interrupted search over states."""
    space, (expanded, states, _, _) = search.space, search.done
    edges = [] if search.graph is None else search.graph.steps[:expanded]
    return {
        **header(space, algorithm),
        "counts": [*search.done, space.total],
        "clocks": search.clocks,
        "bit": sorted(space.gate.bit),
        "violations": _found(search.violations),
        "states": [[parent, *event] for parent, event in search.steps[1:states]],
        "edges": [[[*duty, to] for duty, to in some] for some in edges],
    }


def load_states(saved: Saved, search: StateSearch) -> None:
    """Put a search where the saved one stood.  Raises UsageError for a file that is not whole."""
    space = search.space
    try:
        expanded, states, transitions, cut, steps = map(int, saved["counts"])
        found = [(int(parent), _event(event)) for parent, *event in saved["states"]]
        edges = [
            [((int(a), int(b), int(c), str(name)), int(to)) for a, b, c, name, to in some]
            for some in saved["edges"]
        ]
        bit = {str(one) for one in saved["bit"]}
        violations = _read_found(saved, known_inputs(space.setup.program, space.setup.prefix))
    except (KeyError, TypeError, ValueError, StopIteration) as error:
        raise _damaged(error) from error
    if len(found) + 1 != states or any(parent >= at for at, (parent, _) in enumerate(found, 1)):
        raise _damaged(ValueError("its states do not follow from one another"))
    search.go_on(found, (expanded, states, transitions, cut))
    search.violations.update(violations)
    space.total = steps
    space.gate.bit.update(bit)
    if search.graph is not None:
        search.graph.steps[: len(edges)] = edges


def _found(violations: Mapping[str, tuple[Violation, tuple[Taken, ...]]]) -> list[Any]:
    return [
        [violation_to_json(violation), [_taken(one) for one in choices]]
        for violation, choices in violations.values()
    ]


def check(saved: Saved, space: Space, algorithm: str) -> None:
    """Is this what was being explored?  Raises UsageError that names the first difference."""
    now = header(space, algorithm)
    if saved.get("version") != VERSION or saved.get("machine") != now.get("machine"):
        raise UsageError(
            f"cannot resume: a demi with version {_version(saved)} of saved searches wrote this,"
            f" this demi has version {_version(now)}",
            remedy="start over: delete the file, or name another one",
        )
    for name, value in now.items():
        if saved.get(name) != value:
            raise UsageError(
                f"cannot resume: {name} was {saved.get(name)!r} and is {value!r}",
                remedy="resume with the target, settings and bounds of the interrupted run, or start over",
            )


def _version(saved: Saved) -> str:
    """`2`, or `2.3` where the third machine ran it, whose events another one does not know."""
    machine = f".{saved['machine']}" if "machine" in saved else ""
    return f"{saved.get('version')}{machine}"


def load(saved: Saved, walk: Searches) -> None:
    """Put a walk where the saved one stood.  Raises UsageError for a file that is not whole."""
    space, tally = walk.space, walk.tally
    if "tasks" in saved:
        raise UsageError(
            "cannot resume: it was saved by several processes", remedy="go on with several"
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
        bit = {str(one) for one in saved["bit"]}
        violations = _read_found(saved, known_inputs(space.setup.program, space.setup.prefix))
    except (KeyError, TypeError, ValueError, StopIteration) as error:
        raise _damaged(error) from error
    again()
    tally.violations.update(violations)
    tally.executions, tally.blocked, tally.cut, tally.depth = executions, blocked, cut, depth
    space.total = steps
    if isinstance(walk, DelayWalk) and walk.last:
        space.total -= len(walk.last)  # the way to the last run is taken once more
    space.gate.bit.update(bit)


def load_tasks(saved: Saved, space: Space) -> tuple[Part, Left]:
    """What `save_tasks` saved.  Raises UsageError for a file that is not whole."""
    part = Part()
    if "stack" in saved:
        raise UsageError("cannot resume: it was saved by one process", remedy="go on with one")
    try:
        tasks = [
            SubtreeTask(
                tuple([_event(event) for event in path]),
                _read_asleep(asleep),
                tuple([_read_node(node) for node in stack]),
            )
            for path, asleep, stack in saved["tasks"]
        ]
        part.executions, part.blocked, part.cut, part.depth, part.steps = saved["counts"]
        part.bit.update(saved["bit"])
        part.violations.update(
            _read_found(saved, known_inputs(space.setup.program, space.setup.prefix))
        )
    except (KeyError, TypeError, ValueError, StopIteration) as error:
        raise _damaged(error) from error
    return part, Left(bool(saved.get("tails")), tasks)


def save_shares(found: Result, share: int, whole: Result | None) -> Saved | None:
    """The state of an interrupted search that has gone through some ways to share interruptions.

    found: the way that was interrupted, number `share`.  whole: what those before it gave.
    """
    if found.resume is None or whole is None:
        return found.resume and {**found.resume, "share": share}
    plain = {name: getattr(whole, name) for name in _PLAIN}
    violations = _found({one.fingerprint: (one, choices) for one, choices in whole.violations})
    ends = {"verdict": whole.verdict.value, "ended": whole.ended.value, "violations": violations}
    return {**found.resume, "share": share, "whole": {**plain, **ends}}


_PLAIN = tuple(
    one.name
    for one in fields(Result)
    if one.name not in ("verdict", "ended", "violations", "resume", "notes")
)


def load_shares(saved: Saved | None, externals: Sequence[External]) -> tuple[int, Result | None]:
    """What `save_shares` saved.  Raises UsageError for a file that is not whole."""
    if saved is None or "whole" not in saved:
        return (0 if saved is None else int(saved.get("share", 0))), None
    try:
        whole = dict(saved["whole"])
        violations = _read_found(whole, externals)
        whole["verdict"], whole["ended"] = Verdict(whole["verdict"]), SearchEnd(whole["ended"])
        return int(saved["share"]), Result(**{**whole, "violations": tuple(violations.values())})
    except (KeyError, TypeError, ValueError, StopIteration) as error:
        raise _damaged(error) from error


def known_inputs(program: Program, prefix: Sequence[Taken]) -> list[External]:
    """What the names of inputs in a saved search stand for."""
    return [*program.externals(), *[one for one in prefix if isinstance(one, External)]]


def _read_found(
    saved: Saved, known: Sequence[External]
) -> dict[str, tuple[Violation, tuple[Taken, ...]]]:
    violations = {}
    for violation, choices in saved["violations"]:
        found = violation_from_json(violation)
        violations[found.fingerprint] = (found, tuple([_read_taken(one, known) for one in choices]))
    return violations


def _damaged(error: Exception) -> UsageError:
    return UsageError(f"cannot resume: the saved search is damaged ({error!r})")


def _event(numbers: Any) -> Event:
    kind, node, peer, n = map(int, numbers)
    return kind, node, peer, n


def _node(node: Node) -> list[Any]:
    event, asleep, planned = node
    return [list(event), _asleep(asleep), [list(one) for one in planned]]


def _read_node(node: Any) -> Node:
    event, asleep, planned = node
    return _event(event), _read_asleep(asleep), tuple([_event(one) for one in planned])


def _optimal_node(node: OptimalNode) -> list[Any]:
    event, asleep, tree, broke = node
    return [list(event), _asleep(asleep), _tree(tree), [list(one) for one in sorted(broke)]]


def _read_optimal_node(node: Any) -> OptimalNode:
    event, asleep, tree, *more = node  # an older search says nothing of what broke something
    broke = frozenset([_event(one) for one in more[0]] if more else ())
    return _event(event), _read_asleep(asleep), _read_tree(tree), broke


def _tree(tree: tuple[Planned, ...]) -> list[Any]:
    return [[list(event), _foot(footprint), _tree(below)] for event, footprint, below in tree]


def _read_tree(tree: Any) -> tuple[Planned, ...]:
    return tuple([(_event(one), _read_foot(foot), _read_tree(below)) for one, foot, below in tree])


def _asleep(asleep: Mapping[Event, Footprint]) -> list[Any]:
    return [[list(one), *_foot(footprint)] for one, footprint in asleep.items()]


def _read_asleep(asleep: Any) -> dict[Event, Footprint]:
    return {_event(one): _read_foot(footprint) for one, *footprint in asleep}


def _foot(footprint: Footprint) -> list[Any]:
    return [
        hex(footprint.writes),
        hex(footprint.reads),
        list(footprint.process),
        footprint.content,
        hex(footprint.pushed),
    ]


def _read_foot(footprint: Any) -> Footprint:
    writes, reads, process, content, pushed = footprint
    return Footprint(
        int(writes, 16), int(reads, 16), tuple(map(int, process)), int(content), int(pushed, 16)
    )


def _taken(one: Event | External) -> Any:
    return one.id if isinstance(one, External) else list(one)


def _read_taken(one: Any, known: Sequence[External]) -> Event | External:
    if not isinstance(one, str):
        return _event(one)
    return next(external for external in known if external.id == one)
