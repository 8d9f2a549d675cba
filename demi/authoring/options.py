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
    """The keywords that `actors`, `services`, `programs` and `processes` have in common.

    Attributes:
        doc: A one-line description; by default, the first line of the module's docstring.
        settings: The default value of each setting. `--set NAME=VALUE` changes one, and functions take
            them by name. A setting named like a world option (`network`, `timers`) overrides that
            option.
        vary: For each setting, the values from which each run draws one, unless the user has set it.
        allowed: For each setting, its valid values, as a list or a range.
        since: For a setting that is newer than existing traces, the value that means the old behaviour.
        bugs: The known defects.
        faults: Fault names, or a mapping from each to its weight or nodes; see `TargetBuilder.fault`.
        items: The minimum and maximum number of inputs and faults in a run [1 to 5].
        spacing: The minimum and maximum number of steps between them [0 to 5]; (0, 0) offers all at
            once.
        steps: The maximum length of a run [300].
        strategy: The default strategy [mixed].
        weights: The relative probability of events; see `Profile`.
        prefix, postfix: The events and waits that begin and end every run. Prefix events before a wait
            happen before everything that is drawn; others may happen at any time.
        invariants: Objects such as `demi.Serial()`, as for `TargetBuilder.check`.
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


def validate_options(options: TargetOptions) -> TargetOptions:
    """Validate a target's options, and return them. Raises TargetError, naming the user's line."""
    for name, value in options.items():
        if name not in TargetOptions.__annotations__:
            raise _option_error(
                f"a target has no option called {name!r}",
                nearest(name, TargetOptions.__annotations__),
            )
        problem = _problem(name, value)
        if problem:
            raise _option_error(f"the option {name} cannot be {value!r}", problem)
    settings = options.get("settings", {})
    for option, given in (
        ("vary", options.get("vary", {})),
        ("allowed", options.get("allowed", {})),
        ("since", options.get("since", {})),
    ):
        for name, value in given.items():
            if name not in settings:
                raise _option_error(
                    f"{option} refers to the unknown setting {name!r}", nearest(name, settings)
                )
            _check_values(option, name, [value] if option == "since" else value, settings[name])
    for bug in options.get("bugs", ()):
        for setting in bug.config:
            if setting not in settings:
                raise _option_error(
                    f"the bug {bug.name} refers to the unknown setting {setting!r}",
                    nearest(setting, settings),
                )
    return options


def _check_values(option: str, name: str, values: object, default: object) -> None:
    """Raise TargetError unless `values` is a non-empty list of values with the type of the default."""
    if not isinstance(values, list | tuple | range) or not values:
        raise _option_error(
            f"{option}={{{name!r}: {values!r}}}", "give a list of values, as in [1, 2, 100]"
        )
    for value in values:
        if not (type(value) is type(default) or {type(value), type(default)} == {int, float}):
            raise _option_error(
                f"{option} gives {name} the value {value!r}", f"its default is {default!r}"
            )


def weight_of(given: object) -> float:
    """Return a weight as a float. Raises TargetError if it is not a positive number."""
    if isinstance(given, bool) or not isinstance(given, int | float) or not 0 < given < 1e9:
        raise _option_error(
            f"weight={given!r} is not a valid weight", "give a positive number, as in weight=0.5"
        )
    return float(given)


def places_of(how: object) -> tuple[tuple[str, ...], float]:
    """Parse a value in `faults=`, such as `["db"]` or `0.5`, into its nodes and its weight."""
    return (tuple(map(str, how)), 1.0) if isinstance(how, list | tuple) else ((), weight_of(how))


def faults_of(faults: object) -> dict[str, tuple[tuple[str, ...], float]]:
    """Parse the option `faults=` into each fault's nodes (empty for all) and weight."""
    if isinstance(faults, Mapping):
        return {str(word): places_of(how) for word, how in faults.items()}
    if isinstance(faults, str) or not isinstance(faults, Iterable):
        raise _option_error(
            f"faults={faults!r} is not a valid list of faults",
            'write a list, as in faults=["crash", "cut"]',
        )
    return {str(word): ((), 1.0) for word in faults}


def _problem(name: str, value: Any) -> str:
    """Return a hint if an option's value is invalid, or "" if it is valid."""
    if name in ("doc", "strategy"):
        return "" if isinstance(value, str) else "give a string"
    if name == "steps":
        return "" if _is_integer(value) and value > 0 else "give a positive number of steps"
    if name in ("items", "spacing"):
        pair = isinstance(value, tuple) and len(value) == 2 and all(map(_is_integer, value))
        return "" if pair and 0 <= value[0] <= value[1] else "give (minimum, maximum), as in (1, 5)"
    if name == "since":
        return (
            ""
            if isinstance(value, Mapping)
            else 'give a dictionary of values by setting, as in {"retries": 0}'
        )
    if name in ("vary", "allowed"):
        return (
            ""
            if isinstance(value, Mapping)
            else 'give a dictionary of lists by setting, as in {"batch": [1, 100]}'
        )
    if name == "settings":
        return _problem_of_settings(value)
    if name == "bugs":
        every = isinstance(value, list | tuple) and all(isinstance(item, Bug) for item in value)
        return "" if every else 'give a list, as in [demi.Bug("hasty", "...", {"hasty": True}, "")]'
    if name == "weights":
        if not isinstance(value, Mapping):
            return 'give a dictionary of weights by label, as in {"!retry": 0.3}'
        for weight in value.values():
            weight_of(weight)
    if name == "invariants" and not isinstance(value, list | tuple):
        return "give a list of invariants, as in [demi.Serial()]"
    if name in ("prefix", "postfix"):
        known = isinstance(value, list | tuple) and all(
            isinstance(item, External | Wait | Nudge) for item in value
        )
        return "" if known else 'give a list of events, as in [demi.input("n1", "add")]'
    return ""


def _problem_of_settings(value: object) -> str:
    """Return a hint if the option `settings` is invalid, or "" if it is valid."""
    if not isinstance(value, Mapping):
        return 'give a dictionary of default values by name, as in {"atomic": False}'
    for name, default in value.items():
        if not isinstance(name, str) or not name.isidentifier():
            return f"{name!r} is not a valid parameter name"
        if not isinstance(default, SETTING_TYPES):
            return f"the default of {name} must be a number, a string, True, False or a list"
    return ""


def _is_integer(value: object) -> bool:
    """Return whether a value is an int and not a bool."""
    return isinstance(value, int) and not isinstance(value, bool)


def _option_error(what: str, remedy: str) -> TargetError:
    """Build a TargetError that points to the user's line."""
    return TargetError(what[:200], where=user_line(), remedy=remedy)
