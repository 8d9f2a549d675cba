"""Turn the list of steps in a TOML target's `[scenarios]` into the generator that Python would have."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any

from demi.authoring import faults
from demi.core.clusters.wait_lengths import check_wait_length
from demi.core.errors import TargetError, nearest
from demi.core.events import External
from demi.faults.arguments import declared_name

ROLES = "leader", "follower", "any", "actor", "source"
_Constructors = Mapping[str, Callable[..., External]]
_FAULTS: _Constructors = {
    function.__name__: function
    for function in (
        *(faults.crash, faults.terminate, faults.pause, faults.power_loss),
        *(faults.torn_write, faults.empty_disk, faults.slow_disk),
        *(faults.upgrade, faults.downgrade, faults.move, faults.freeze, faults.send_signal),
    )
}
_REPAIRS = "restart", "resume", "fast_disk", "heal", "repair"
_TEXT = re.compile(r""""(?:\\.|[^"\\])*"|'[^']*'|#.*""")
"""A string or a comment."""
_WITHOUT_VALUE = "recovery", "actions_end", "rest_clients"
_LIMITS = "within", "required"
_WAITS = "seconds", "age", "steps"
_NODE_OPTIONS = "on", "node", "sender", "receiver"
_OPTIONS: Mapping[str, Sequence[str]] = {
    **dict.fromkeys((*_FAULTS, *_REPAIRS, "isolate", *_WAITS, *_WITHOUT_VALUE), ()),
    "cut": ("one_way", "silent"),
    "send_signal": ("signal",),
    "action": ("on",),
    "operation": ("on", "arguments", "client", "wait"),
    "election": _LIMITS,
    "step": ("nth", *_LIMITS),
    "delay": ("sender", "receiver"),
    "line": ("node", *_LIMITS),
    "message": ("sender", "receiver", *_LIMITS),
}
"""Each kind of step, with the further keys that it may have."""


def find_step_lines(lines: Sequence[str], first: int) -> list[int]:
    """Return the line numbers of the steps of the scenario at line `first`, which `tomllib` discards."""
    if lines[first - 1].lstrip().startswith("[["):
        return [number for number, line in enumerate(lines, 1) if line == lines[first - 1]]
    numbered = enumerate(lines[first - 1 :], first)
    return [number for number, line in numbered for _ in range(_TEXT.sub("", line).count("{"))]


def read_scenario(
    steps: object, place: str, step_places: Sequence[str] = (), nodes: Sequence[str] = ()
) -> Callable[[Any], Iterator[object]]:
    """Return the generator function of some steps. Raise TargetError if one is wrong for these nodes."""
    if not (isinstance(steps, list) and steps and all(isinstance(step, dict) for step in steps)):
        remedy = 'as in incident = [{crash = "leader"}, {seconds = [5, 20]}, {restart = "leader"}]'
        raise TargetError("a scenario is a list of steps", where=place, remedy=remedy)
    places = [*step_places, *[place] * len(steps)][: len(steps)]
    places = [f"{own}, step {number}" for number, own in enumerate(places, 1)]
    verbs = [*map(_find_verb, steps, places, strict=False)]
    for verb, step, step_place in zip(verbs, steps, places, strict=True):
        try:
            _check_nodes(verb, step, nodes)
            _check_durations(verb, step)
        except TargetError as error:
            raise TargetError(error.what, where=step_place, remedy=error.remedy) from None

    def scenario(run: Any) -> Iterator[object]:
        reader = _StepReader(run)
        for verb, step, run.place in zip(verbs, steps, places, strict=True):
            options = {key: value for key, value in step.items() if key != verb}
            yield reader.read(verb, step[verb], options)

    return scenario


def _find_verb(step: Mapping[str, object], place: str) -> str:
    verb = next((key for key in step if key in _OPTIONS), next(iter(step), ""))
    if verb not in _OPTIONS:
        raise TargetError(f"unknown step {verb!r}", where=place, remedy=nearest(verb, _OPTIONS))
    for key in step:
        if key != verb and key not in _OPTIONS[verb]:
            known = " and ".join(_OPTIONS[verb])
            remedy = f"it may have {known}" if known else "give each step a table of its own"
            raise TargetError(f"the step {verb} cannot have {key!r}", where=place, remedy=remedy)
    return verb


def _list_values(value: Any) -> list[Any]:
    return value if isinstance(value, list) else [value]


def _check_nodes(verb: str, step: Mapping[str, Any], nodes: Sequence[str]) -> None:
    # An empty option leaves the choice of the node to the step.
    names = [step[key] for key in _NODE_OPTIONS if step.get(key, "") != ""]
    if verb == "election":
        names.append(step[verb])
    elif verb in (*_FAULTS, *_REPAIRS, "isolate", "cut") and _list_values(step[verb]) != ["all"]:
        names += _list_values(step[verb])
    known = *nodes, *ROLES
    for name in names:
        if name not in known:
            what = f"the target has no node called {name!r}"[:200]
            raise TargetError(what, remedy=nearest(str(name), known))


def _check_durations(verb: str, step: Mapping[str, Any]) -> None:
    if "within" in step:
        check_wait_length(step["within"], step["within"], "seconds = [10, 60] or within = 30")
    if verb in _WAITS:
        bounds = _list_values(step[verb])
        if len(bounds) not in (1, 2):
            remedy = "give a number, or the least and the most"
            raise TargetError(f"{verb} = {step[verb]!r}"[:200], remedy=remedy)
        check_wait_length(bounds[0], bounds[-1], f"{verb} = [10, 60]")


class _StepReader:
    """Resolves the roles of one run. A repair of a role goes to the servers that got a fault in that role."""

    def __init__(self, run: Any) -> None:
        self._run = run
        self._values: dict[str, int] = {}
        self._victims: dict[str, list[str]] = {role: [] for role in ROLES}

    def read(self, verb: str, value: Any, options: dict[str, Any]) -> object:
        run = self._run
        values = _list_values(value)
        if verb in _REPAIRS:
            return self._list_repairs(verb, values)
        if verb in (*_FAULTS, "isolate", "cut"):
            return self._list_faults(verb, values, options)
        if verb == "action":
            return run.action(value, self._resolve(options.get("on", "")))
        if verb in ("operation", "election"):
            return self._read_client_step(verb, value, options)
        if verb == "step":
            return run.step(value, **options)
        if verb in ("line", "message", "delay"):
            named = {
                key: one if key in _LIMITS else self._resolve(one) for key, one in options.items()
            }
            return getattr(run, verb)(value, **named)
        return getattr(run, verb)() if verb in _WITHOUT_VALUE else getattr(run, verb)(*values)

    def _read_client_step(self, verb: str, value: Any, options: dict[str, Any]) -> object:
        if verb == "election":
            old = self._victims.get(str(value)) or [self._resolve(value)]
            return self._run.election(old[-1], **options)
        given = options.pop("arguments", [])
        on = self._resolve(options.pop("on", ""))
        arguments = self._fill_values(_list_values(given))
        return self._run.operation(value, *arguments, on=on, **options)

    def _fill_values(self, argument: Any) -> Any:
        """Replace each text such as `$a` by a new value, which is the same wherever that text stands."""
        if isinstance(argument, list):
            return [*map(self._fill_values, argument)]
        if isinstance(argument, str) and argument.startswith("$"):
            if argument not in self._values:
                self._values[argument] = self._run.new_value()
            return self._values[argument]
        return argument

    def _list_faults(self, verb: str, names: list[Any], options: dict[str, Any]) -> list[External]:
        nodes: list[str] = []
        for name in self._run.servers if names == ["all"] else names:
            nodes.append(self._resolve(name))
            self._victims.get(name, []).append(nodes[-1])
        if verb == "isolate":
            return [*self._run.isolate(*nodes)]
        if verb != "cut":
            return [_FAULTS[verb](node, **options) for node in nodes]
        if len(nodes) != 2:
            raise TargetError(
                "a cut needs two servers", remedy='as in cut = ["leader", "follower"]'
            )
        return [faults.cut(nodes[0], nodes[1], **options)]

    def _list_repairs(self, verb: str, names: list[Any]) -> list[External]:
        nodes = [*self._run.servers]
        if names != ["all"]:
            nodes = [node for name in names for node in self._list_victims(name)]
        owed = self._run.repairs(*nodes) if nodes else []
        repairs = [one for one in owed if verb in ("repair", declared_name(one))]
        if not repairs:
            raise TargetError(
                f"no earlier step has given {', '.join(map(str, names))} a fault that {verb} ends",
                remedy='name the server or role of that step, or write repair = "all"',
            )
        return repairs

    def _list_victims(self, name: Any) -> list[Any]:
        return [name] if name in self._run.servers else self._victims.get(str(name), [name])

    def _resolve(self, name: str) -> str:
        """Return the server with a name or a role. A role prefers one that has not had a fault."""
        run = self._run
        if name in run.servers or name not in ROLES:
            return name
        if name in ("leader", "actor", "source"):
            return str(getattr(run, name)())
        fitting: list[str] = run.followers() if name == "follower" else run.shuffled(run.servers)
        if not fitting:
            raise TargetError("a single server has no follower", remedy="name the server")
        hit = [node for nodes in self._victims.values() for node in nodes]
        return min(fitting, key=hit.count)
