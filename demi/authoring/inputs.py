"""Bind the user's input functions to their arguments, and draw random values for those.

As with pytest fixtures, a function's parameter names say what it needs, and an unknown name is an error
at definition time. Every value is derived from bounded random integers, which the minimizer makes
smaller. The first value of a list and the low end of a range therefore count as the simplest.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from types import MappingProxyType
from typing import Any

from demi.core.errors import TargetError, UsageError, line_of, nearest, user_line
from demi.core.events import External, Kind
from demi.core.target import Config
from demi.interpose.payload import to_json

_BY_POSITION = (inspect.Parameter.POSITIONAL_ONLY, inspect.Parameter.POSITIONAL_OR_KEYWORD)
_BY_NAME = (inspect.Parameter.KEYWORD_ONLY, inspect.Parameter.POSITIONAL_OR_KEYWORD)


@dataclass(frozen=True, slots=True)
class InputCall:
    """A user's function, with the names of the parameters that it receives by keyword."""

    function: Callable[..., Any]
    names: tuple[str, ...]

    def __call__(self, *positions: object, given: Mapping[str, object]) -> Any:
        """Call the function with the positional arguments and those values of `given` that it takes."""
        return self.function(*positions, **{name: given[name] for name in self.names})


def bind(
    function: Callable[..., object], offered: Iterable[str], what: str, positions: int = 0
) -> InputCall:
    """Determine which of the `offered` names a function takes. Raises TargetError if it needs others.

    Args:
        what: How error messages refer to the function.
        positions: How many positional arguments it will receive.
    """
    if not callable(function):
        raise TargetError(
            f"{what.rstrip(',')} is a function, not {function!r}"[:200], where=user_line()
        )
    parameters = _parameters(function)
    known = list(offered)
    by_position = [name for name, parameter in parameters.items() if parameter.kind in _BY_POSITION]
    takes_all = any(parameter.kind == parameter.VAR_POSITIONAL for parameter in parameters.values())
    if len(by_position) < positions and not takes_all:
        raise TargetError(
            f"{what} {name_of(function)} takes {len(by_position)} positional arguments, but "
            f"demi passes {positions}",
            where=place_of(function),
        )
    names = []
    for name, formal in parameters.items():
        if name in by_position[:positions] or formal.kind not in _BY_NAME:
            continue
        if name in known:
            names.append(name)
        elif formal.default is formal.empty:
            raise TargetError(
                f"{what} {name_of(function)} has a parameter {name!r} for which demi has no value",
                where=place_of(function),
                remedy=nearest(name, known)
                if known
                else f"declare it with settings={{{name!r}: ...}} or with @target.input({name}=[...])",
            )
    return InputCall(function, tuple(names))


def with_parameters(names: Sequence[str], function: Callable[..., object]) -> Callable[..., Any]:
    """Give a function a signature with these keyword-only parameters, and return it."""
    parameters = [inspect.Parameter(name, inspect.Parameter.KEYWORD_ONLY) for name in names]
    function.__signature__ = inspect.Signature(parameters)  # type: ignore[attr-defined]
    return function


def _parameters(function: Callable[..., object]) -> Mapping[str, inspect.Parameter]:
    """Return a function's parameters, or none if its signature cannot be inspected."""
    try:
        return inspect.signature(function).parameters
    except TypeError, ValueError:  # a class or function of an extension module that does not say
        return {}


def name_of(function: Callable[..., object]) -> str:
    """Return the display name of a function or class."""
    return str(getattr(function, "__name__", "") or type(function).__name__)


def place_of(function: Callable[..., object]) -> str:
    """Return `file.py:12` for where a function is defined, or else for the line that passed it."""
    code = getattr(inspect.unwrap(function), "__code__", None)
    return line_of(code.co_filename, code.co_firstlineno) if code is not None else user_line()


Below = Callable[[int], int]


class Draw:
    """The source of random values for one input of a run, derived from the run's seed.

    Attributes:
        node: The node that the input goes to.
        nodes: All nodes.
        number: How many inputs and faults were drawn earlier in this run.
    """

    __slots__ = ("_below", "node", "nodes", "number")

    def __init__(self, below: Below, nodes: Sequence[str], number: int, node: str = "") -> None:
        """Create the source for one input; `below(n)` returns a random number below n."""
        self._below = below
        self.node = node
        self.nodes = tuple(nodes)
        self.number = number

    @property
    def others(self) -> tuple[str, ...]:
        """All nodes but the one that the input goes to."""
        return tuple(name for name in self.nodes if name != self.node)

    def integer(self, low: int, high: int) -> int:
        """Draw an integer from `low` to `high`, inclusive. Raises TargetError for an empty range."""
        if not isinstance(low, int) or not isinstance(high, int) or low > high:
            raise TargetError(
                f"draw.integer({low!r}, {high!r}) has no value to choose from",
                where=user_line(),
                remedy="give two integers in order, as in draw.integer(1, 10); both ends are included",
            )
        return low + (self._below(high - low + 1) if low < high else 0)

    def choice[T](self, options: Sequence[T]) -> T:
        """Draw one of the options. Raises TargetError if they are empty or unordered, like a set."""
        if not isinstance(options, Sequence) or not options:
            raise TargetError(
                f"draw.choice({options!r}) needs a non-empty sequence"[:200],
                where=user_line(),
                remedy="give a list or tuple with at least one value",
            )
        return options[self.integer(0, len(options) - 1)]

    def boolean(self) -> bool:
        """Draw True or False."""
        return self._below(2) == 1


@dataclass(frozen=True, slots=True)
class Domain:
    """The values that one argument is drawn from: a range, a tuple, or a function of a `Draw`."""

    source: range | tuple[Any, ...] | Callable[[Draw], Any]

    def draw_value(self, draw: Draw) -> Any:
        """Draw a value. Raises TargetError if a function returns something that is not plain JSON."""
        if callable(self.source):
            value = self.source(draw)
            _check_json(value, "a drawn value")
            return value
        return draw.choice(self.source)


def domain_of(argument: str, given: object) -> Domain:
    """Convert what the user gave for an argument to a `Domain`. Raises TargetError if it is invalid."""
    if isinstance(given, range) or callable(given):
        if isinstance(given, range) and not given:
            raise TargetError(
                f"{argument}={given} lists no values to choose from", where=user_line()
            )
        return Domain(given)
    if isinstance(given, list | tuple) and given:
        for value in given:
            _check_json(value, f"a value of {argument}")
        return Domain(tuple(given))
    advice = "write a range, a list of values, or a function of draw"
    if isinstance(given, set | frozenset):
        advice = "a set has no order: write a list"
    elif isinstance(given, str | int | float | None):
        advice = f"write {argument}=[{given!r}] for a constant"
    raise TargetError(
        f"demi cannot draw values from {argument}={given!r}"[:200], where=user_line(), remedy=advice
    )


def _check_json(value: object, what: str) -> None:
    """Raise TargetError unless a value is plain JSON, which a trace can store."""
    if to_json(value) != value or (isinstance(value, Mapping) and not isinstance(value, dict)):
        raise TargetError(
            f"{what} must be plain JSON, not {value!r}"[:200],
            where=user_line(),
            remedy=(
                "use numbers, strings, lists and dictionaries with string keys, and build other "
                "objects in the input function"
            ),
        )


NOTHING: Mapping[str, Any] = MappingProxyType({})


@dataclass(frozen=True, slots=True)
class Input:
    """An external input that a target declares: a user's function, its random arguments and the nodes
    that may receive it.

    Attributes:
        label: Its name in events.
        call: The user's function.
        domains: What each argument is drawn from.
        nodes: The nodes that it may go to.
        settings: The target's settings, once they are known.
        is_set_up: It only prepares the system, so it is never drawn and belongs to no history.
    """

    label: str
    call: InputCall
    domains: Mapping[str, Domain]
    nodes: tuple[str, ...]
    settings: Config = field(default_factory=lambda: NOTHING)
    is_set_up: bool = False

    def with_config(self, config: Config) -> Input:
        """Return a copy of this input that is bound to a configuration."""
        return replace(self, settings=config)

    def external(self, draw: Draw) -> External:
        """Draw the input's node and arguments, and return its event."""
        draw.node = draw.choice(self.nodes)
        args = {name: domain.draw_value(draw) for name, domain in self.domains.items()}
        return External(Kind.INJECT, (draw.node,), self.label, args or None, is_input=True)

    def run(self, args: Any, extras: Mapping[str, Any] = NOTHING) -> Any:
        """Call the user's function with the drawn `args`, the settings and the world's `extras`.

        Raises TargetError if the arguments are not the declared ones.
        """
        given = {} if args is None else args
        if not self._fits(given):
            takes = f"arguments {', '.join(self.domains)}" if self.domains else "no arguments"
            raise TargetError(
                f"the input {self.label} takes {takes}, not {args!r}"[:200],
                where=place_of(self.call.function),
                remedy="the event was written by hand, or comes from another version of the target",
            )
        return self.call(given={**self.settings, **given, **extras})

    def _fits(self, args: object) -> bool:
        """Return whether `args` has exactly the declared argument names."""
        return isinstance(args, dict) and set(args) == set(self.domains)


def declare_input(
    function: Callable[..., object],
    nodes: tuple[str, ...],
    domains: Mapping[str, Domain],
    offered: Sequence[str],
    taken: Collection[str],
) -> Input:
    """Create an input from a function. Raises TargetError if names clash or an argument is unused.

    Args:
        offered: The names of settings and of values that the world provides.
        taken: The names of the other inputs.
    """
    label = name_of(function)
    place = place_of(function)
    if label == "<lambda>":
        raise TargetError(
            "an input cannot be a lambda, because it is named after its function",
            where=place,
            remedy="write it with def",
        )
    if label in taken:
        raise TargetError(
            f"an input named {label!r} already exists", where=place, remedy="rename it"
        )
    try:
        External(Kind.INJECT, nodes[:1], label)
    except UsageError as error:
        raise TargetError(error.what, where=place, remedy=error.remedy) from None
    for name in domains:
        if name in offered:
            raise TargetError(
                f"the argument {name!r} of {label} has the same name as a setting or a value "
                "that demi provides",
                where=place,
                remedy="rename it",
            )
    call = bind(function, [*domains, *offered], "the input")
    unused = [name for name in domains if name not in call.names]
    if unused:
        raise TargetError(
            f"the decorator of the input {label} lists values for {unused[0]!r}, but the function"
            " has no such parameter",
            where=place,
            remedy=f"write def {label}({', '.join(domains)})",
        )
    return Input(label, call, domains, nodes)
