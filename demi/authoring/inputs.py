"""Inputs: functions of the user's, which arguments they take, and what these are drawn from.

What a function may be given has a name each (a setting, a drawn value, `host`), so its
parameters say what it needs, as the fixtures of a test do, and a name that nobody offers is an error at
the definition instead of a TypeError in the middle of a run.

Every drawn value comes from whole numbers below a bound, so a run can keep those numbers and the minimizer
draws a simpler value from smaller ones, which is always a value that the fuzzer can draw.  So the first
value of a list and the low end of a range count as the simplest.

Not here: where the function runs (each world).
"""

from __future__ import annotations

import inspect
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from types import MappingProxyType
from typing import Any, TypeVar

from demi.core.errors import TargetError, UsageError, line_of, nearest, user_line
from demi.core.events import External, Kind
from demi.core.target import Config
from demi.interpose.payload import to_json

_BY_POSITION = (inspect.Parameter.POSITIONAL_ONLY, inspect.Parameter.POSITIONAL_OR_KEYWORD)
_BY_NAME = (inspect.Parameter.KEYWORD_ONLY, inspect.Parameter.POSITIONAL_OR_KEYWORD)


@dataclass(frozen=True, slots=True)
class InputCall:
    """A function and the parameters that it is given by name, besides those given by position."""

    function: Callable[..., Any]
    names: tuple[str, ...]

    def __call__(self, *positions: Any, given: Mapping[str, Any]) -> Any:
        """Call it with what it takes of `given`."""
        return self.function(*positions, **{name: given[name] for name in self.names})


def bind(
    function: Callable[..., Any], offered: Iterable[str], what: str, positions: int = 0
) -> InputCall:
    """Find out what of `offered` a function takes.

    what: how an error calls the function.  positions: how many arguments it is given by position.
    Raises TargetError for a function that needs something else.
    """
    if not callable(function):
        raise TargetError(
            f"{what.rstrip(',')} is a function, not {function!r}"[:200], where=user_line()
        )
    parameters = _parameters(function)
    known = list(offered)
    by_position = [name for name, one in parameters.items() if one.kind in _BY_POSITION]
    takes_all = any(one.kind == one.VAR_POSITIONAL for one in parameters.values())
    if len(by_position) < positions and not takes_all:
        raise TargetError(
            f"{what} {name_of(function)} takes {len(by_position)} arguments; "
            f"it is given {positions} by position",
            where=place_of(function),
        )
    names = []
    for name, one in parameters.items():
        if name in by_position[:positions] or one.kind not in _BY_NAME:
            continue
        if name in known:
            names.append(name)
        elif one.default is one.empty:
            raise TargetError(
                f"{what} {name_of(function)} needs an argument {name!r}, which nothing offers",
                where=place_of(function),
                remedy=nearest(name, known)
                if known
                else f"settings={{{name!r}: ...}} offers it, or to an input @target.input({name}=[...])",
            )
    return InputCall(function, tuple(names))


def _parameters(function: Callable[..., Any]) -> Mapping[str, inspect.Parameter]:
    try:
        return inspect.signature(function).parameters
    except (TypeError, ValueError):  # a class or function of an extension module that does not say
        return {}


def name_of(function: Callable[..., Any]) -> str:
    """The name of a function or class, for people."""
    return str(getattr(function, "__name__", "") or type(function).__name__)


def place_of(function: Callable[..., Any]) -> str:
    """`file.py:12`: where a function is defined, or the line that passed it."""
    code = getattr(inspect.unwrap(function), "__code__", None)
    return line_of(code.co_filename, code.co_firstlineno) if code is not None else user_line()


T = TypeVar("T")
Below = Callable[[int], int]


class Draw:
    """Draws values for one input of a run, from the seed of the run.

    node: the node that the input goes to.  nodes: all nodes.  others: all nodes but `node`.
    number: how many inputs and faults were drawn before in this run.
    """

    __slots__ = ("_below", "node", "nodes", "number")

    def __init__(self, below: Below, nodes: Sequence[str], number: int, node: str = "") -> None:
        self._below = below
        self.node = node
        self.nodes = tuple(nodes)
        self.number = number

    @property
    def others(self) -> tuple[str, ...]:
        """All nodes but the one that the input goes to."""
        return tuple(name for name in self.nodes if name != self.node)

    def integer(self, low: int, high: int) -> int:
        """A whole number from low to high, both included.  Raises TargetError for an empty range."""
        if not isinstance(low, int) or not isinstance(high, int) or low > high:
            raise TargetError(
                f"draw.integer({low!r}, {high!r}) has nothing to draw",
                where=user_line(),
                remedy="as in draw.integer(1, 10); both ends can be drawn",
            )
        return low + (self._below(high - low + 1) if low < high else 0)

    def choice(self, options: Sequence[T]) -> T:
        """One of several.  Raises TargetError for none, or for a set, which has no order."""
        if not isinstance(options, Sequence) or not options:
            raise TargetError(
                f"draw.choice({options!r}) has nothing to draw in a fixed order"[:200],
                where=user_line(),
                remedy="give a list or tuple with at least one value",
            )
        return options[self.integer(0, len(options) - 1)]

    def boolean(self) -> bool:
        """True or False."""
        return self._below(2) == 1


@dataclass(frozen=True, slots=True)
class Domain:
    """What one argument is drawn from: a range, a tuple of values, or a function of a `Draw`."""

    source: range | tuple[Any, ...] | Callable[[Draw], Any]

    def drawn(self, draw: Draw) -> Any:
        """A value.  Raises TargetError when a function gives something that a trace cannot hold."""
        if callable(self.source):
            value = self.source(draw)
            _check_json(value, "a drawn value")
            return value
        return draw.choice(self.source)


def domain_of(argument: str, given: Any) -> Domain:
    """The domain that the user wrote for an argument.  Raises TargetError for anything else."""
    if isinstance(given, range) or callable(given):
        if isinstance(given, range) and not given:
            raise TargetError(f"{argument}={given} is empty", where=user_line())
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
        f"{argument}={given!r} is nothing to draw from"[:200], where=user_line(), remedy=advice
    )


def _check_json(value: Any, what: str) -> None:
    if to_json(value) != value or (isinstance(value, Mapping) and not isinstance(value, dict)):
        raise TargetError(
            f"{what} must be plain JSON, not {value!r}"[:200],
            where=user_line(),
            remedy="numbers, texts, lists and dicts with texts as keys; the input may build the rest",
        )


NOTHING: Mapping[str, Any] = MappingProxyType({})


@dataclass(frozen=True, slots=True)
class Input:
    """A declared input.

    call: the user's function, called by the name `label`.  domains: argument -> what it is drawn from.
    nodes: where it may go.  settings: of the target, once they are known.
    """

    label: str
    call: InputCall
    domains: Mapping[str, Domain]
    nodes: tuple[str, ...]
    settings: Config = field(default_factory=lambda: NOTHING)

    def under(self, config: Config) -> Input:
        """The input of a target with these settings."""
        return replace(self, settings=config)

    def external(self, draw: Draw) -> External:
        """Draw where it goes and its arguments, in the order of their declaration."""
        draw.node = draw.choice(self.nodes)
        args = {name: domain.drawn(draw) for name, domain in self.domains.items()}
        return External(Kind.INJECT, (draw.node,), self.label, args or None)

    def run(self, args: Any, extras: Mapping[str, Any] = NOTHING) -> Any:
        """Call the function.  extras: what its world offers by name.

        Raises TargetError for other arguments than those it was declared with.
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

    def _fits(self, args: Any) -> bool:
        return isinstance(args, dict) and set(args) == set(self.domains)


def declared(
    function: Callable[..., Any],
    nodes: tuple[str, ...],
    domains: Mapping[str, Domain],
    offered: Sequence[str],
    taken: Collection[str],
) -> Input:
    """An input from a function.

    offered: settings and what the world offers, which no drawn argument may be called.
    taken: names of other inputs and of faults.
    Raises TargetError for names that clash, and for a function that does not take what is drawn.
    """
    label, place = name_of(function), place_of(function)
    if label == "<lambda>":
        raise TargetError(
            "an input has the name of its function, and a lambda has none", where=place,
            remedy="write it with def",
        )  # fmt: skip
    if label in taken:
        raise TargetError(
            f"there is an input or fault {label!r} already", where=place, remedy="rename it"
        )
    try:
        External(Kind.INJECT, nodes[:1], label)
    except UsageError as error:
        raise TargetError(error.what, where=place, remedy=error.remedy) from None
    for name in domains:
        if name in offered:
            raise TargetError(
                f"the argument {name!r} of {label} is called as a setting, or as what the world offers",
                where=place,
                remedy="rename it",
            )
    call = bind(function, [*domains, *offered], "the input")
    unused = [name for name in domains if name not in call.names]
    if unused:
        raise TargetError(
            f"the input {label} draws {unused[0]!r}, which its function does not take",
            where=place,
            remedy=f"write def {label}({', '.join(domains)})",
        )
    return Input(label, call, domains, nodes)
