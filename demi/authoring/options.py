"""Define and validate the options that all kinds of targets accept."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, TypedDict

from demi.core.errors import TargetError, nearest, user_line
from demi.core.events import External, Item, Nudge, Wait
from demi.core.invariant import (
    Invariant,
)
from demi.core.target import Bug

SETTING_TYPES = (bool, int, float, str, list, type(None))


class TargetOptions(TypedDict, total=False):
    """The keywords that `actors`, `services` and `programs` have in common.

    doc: one line; by default the first line of the module's docstring.
    settings: name -> default value; `--set NAME=VALUE` changes one, and functions take them by name.  One
    that is named as an option of the world (`network`, `timers`) stands for that option.
    vary: settings that each run of a hunt draws from a list of values, unless they are given; real bugs often
    need an odd one.
    allowed: setting -> the values that it may have, as a list, or as a range for every number in it.
    since: for a setting that is newer than recorded traces, the value that stands for how it was before; else
    they are replayed with its default.
    bugs: known defects.  faults: words, or word -> weight or list of nodes; see `TargetBuilder.fault`.
    items: how many inputs and faults a run has (least, most) [1 to 5].
    spacing: how many steps pass between two of them (least, most) [0 to 5]; (0, 0) offers all at once.
    steps: the longest run [300].  strategy: the default one [mixed].
    weights: relative chance of events to be picked; see `Profile`.
    prefix, postfix: what each run begins and ends with: external events and waits.  Events of the prefix
    that stand before a wait happen before all that is drawn, others at any time.
    invariants: objects such as `demi.Serial()`, as for `TargetBuilder.check`.
    """

    doc: str
    settings: Mapping[str, Any]
    vary: Mapping[str, Sequence[Any]]
    allowed: Mapping[str, Sequence[Any]]
    since: Mapping[str, Any]
    bugs: Iterable[Bug]
    faults: Iterable[str] | Mapping[str, float | Sequence[str]]
    items: tuple[int, int]
    spacing: tuple[int, int]
    steps: int
    strategy: str
    weights: Mapping[str, float]
    prefix: Sequence[Item]
    postfix: Sequence[Item]
    invariants: Sequence[Invariant]


def checked(options: TargetOptions) -> TargetOptions:
    """The options, each of its type.  Raises TargetError that names the user's line."""
    for name, value in options.items():
        if name not in TargetOptions.__annotations__:
            raise _wrong(f"no option {name!r}", nearest(name, TargetOptions.__annotations__))
        problem = _problem(name, value)
        if problem:
            raise _wrong(f"{name}={value!r}", problem)
    settings = options.get("settings", {})
    for option, given in (
        ("vary", options.get("vary", {})),
        ("allowed", options.get("allowed", {})),
        ("since", options.get("since", {})),
    ):
        for name, value in given.items():
            if name not in settings:
                raise _wrong(
                    f"{option} names {name!r}, which is no setting", nearest(name, settings)
                )
            _check_values(option, name, [value] if option == "since" else value, settings[name])
    for bug in options.get("bugs", ()):
        for setting in bug.config:
            if setting not in settings:
                raise _wrong(
                    f"the bug {bug.name} switches on {setting!r}, which is no setting",
                    nearest(setting, settings),
                )
    return options


def _check_values(option: str, name: str, values: Any, default: Any) -> None:
    """Raises TargetError for what a setting with this default cannot be."""
    if not isinstance(values, list | tuple | range) or not values:
        raise _wrong(
            f"{option}={{{name!r}: {values!r}}}", "give a list of values, as in [1, 2, 100]"
        )
    for value in values:
        if not (type(value) is type(default) or {type(value), type(default)} == {int, float}):
            raise _wrong(
                f"{option} gives {name} the value {value!r}", f"its default is {default!r}"
            )


def weight_of(given: object) -> float:
    """A relative frequency.  Raises TargetError for what is no positive number."""
    if isinstance(given, bool) or not isinstance(given, int | float) or not 0 < given < 1e9:
        raise _wrong(f"weight={given!r}", "a weight is a positive number, as in weight=0.5")
    return float(given)


def places_of(how: object) -> tuple[tuple[str, ...], float]:
    """The nodes and the weight of a fault in `faults=`, where either is given: `["db"]` or `0.5`."""
    return (tuple(map(str, how)), 1.0) if isinstance(how, list | tuple) else ((), weight_of(how))


def faults_of(faults: object) -> dict[str, tuple[tuple[str, ...], float]]:
    """Word -> the nodes where it may happen (all if none is named), and its weight; of `faults=`."""
    if isinstance(faults, Mapping):
        return {str(word): places_of(how) for word, how in faults.items()}
    if isinstance(faults, str) or not isinstance(faults, Iterable):
        raise _wrong(f"faults={faults!r}", 'write a list, as in faults=["crash", "cut"]')
    return {str(word): ((), 1.0) for word in faults}


def _problem(name: str, value: Any) -> str:
    """What is wrong with the value of an option; empty when nothing is."""
    if name in ("doc", "strategy"):
        return "" if isinstance(value, str) else "it is a text"
    if name == "steps":
        return "" if _whole(value) and value > 0 else "it is a positive number of steps"
    if name in ("items", "spacing"):
        pair = isinstance(value, tuple) and len(value) == 2 and all(map(_whole, value))
        return "" if pair and 0 <= value[0] <= value[1] else "it is (least, most), as in (1, 5)"
    if name == "since":
        return "" if isinstance(value, Mapping) else 'it is name -> value, as in {"retries": 0}'
    if name in ("vary", "allowed"):
        return (
            "" if isinstance(value, Mapping) else 'it is name -> values, as in {"batch": [1, 100]}'
        )
    if name == "settings":
        return _problem_of_settings(value)
    if name == "bugs":
        every = isinstance(value, list | tuple) and all(isinstance(one, Bug) for one in value)
        return (
            "" if every else 'it is a list, as in [demi.Bug("hasty", "...", {"hasty": True}, "")]'
        )
    if name == "weights":
        if not isinstance(value, Mapping):
            return 'it is label -> weight, as in {"!retry": 0.3}'
        for weight in value.values():
            weight_of(weight)
    if name == "invariants" and not isinstance(value, list | tuple):
        return "it is a list, as in [demi.Serial()]"
    if name in ("prefix", "postfix"):
        known = isinstance(value, list | tuple) and all(
            isinstance(one, External | Wait | Nudge) for one in value
        )
        return "" if known else 'it is a list of events, as in [demi.input("n1", "add")]'
    return ""


def _problem_of_settings(value: Any) -> str:
    if not isinstance(value, Mapping):
        return 'it is name -> default value, as in {"atomic": False}'
    for name, default in value.items():
        if not isinstance(name, str) or not name.isidentifier():
            return f"{name!r} is not the name of a parameter"
        if not isinstance(default, SETTING_TYPES):
            return f"the default of {name} must be a number, a text, True, False or a list"
    return ""


def _whole(value: object) -> bool:
    return isinstance(value, int) and not isinstance(value, bool)


def _wrong(what: str, remedy: str) -> TargetError:
    return TargetError(what[:200], where=user_line(), remedy=remedy)
