"""Targets whose nodes are Python that demi runs: plain classes (`actors`) and asyncio services (`services`).

A node's constructor, or a service's main function, asks for the settings that it needs by
the names of its parameters, so the class or function itself is all that has to be said of a node.

What invariants may see of a service is the object that it returns or puts into `host.state`; the plain data
among the fields of that object is what can be copied, compared and shown, and locks, tasks and connections
are not.

Not here: nodes and their worlds (`demi/interpose/actors`, `demi/interpose/asyncio`).
"""

from __future__ import annotations

import dataclasses
import inspect
from collections import deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from enum import Enum
from functools import partial
from typing import Any, Unpack

from demi.authoring.builder import TargetBuilder
from demi.authoring.faults import ALL_WORLDS, MESSAGES, SERVICES, Make
from demi.authoring.inputs import Input, InputCall, bind, name_of, place_of
from demi.authoring.options import TargetOptions
from demi.core.errors import TargetError, user_line
from demi.core.target import Config
from demi.interpose.actors.node import Node
from demi.interpose.actors.world import ActorWorld
from demi.interpose.asyncio.host import Host, Service
from demi.interpose.asyncio.world import LIFE_SECONDS, RUN_SECONDS, STEP_SECONDS, AsyncioWorld
from demi.interpose.framing.base import MakeDecoder
from demi.interpose.framing.recognize import Codec, check_formats
from demi.interpose.payload import VALUES
from demi.interpose.service_model import MODELED, ServiceModel, chosen

Factory = Callable[..., Node]


def actors(
    name: str,
    nodes: Mapping[str, Factory | None],
    *,
    network: str = "fifo",
    timers: str = "free",
    lossy: bool = False,
    **options: Unpack[TargetOptions],
) -> TargetBuilder:
    """A target whose nodes are `Node` objects.

    nodes: name -> the class of the node, or a function that makes one; it takes settings by name.  None: a
    node that ignores what it is sent.
    network: fifo, bag, causal or mailbox.  timers: free, ordered or bounded(SECONDS).  lossy: a fifo link may
    lose messages.
    An input is a function of its drawn arguments and settings that returns the message, which the node
    gets as `on_message(ctx, "ext", message)`.
    Raises TargetError for arguments of a wrong type and for a constructor that needs something else.
    """
    world = {"network": network, "timers": timers, "lossy": lossy}
    return TargetBuilder(name, _Actors(nodes, world), options)


class _Actors:
    what = "actors"
    pipeline = "default"
    faults: Mapping[str, Make] = ALL_WORLDS | MESSAGES
    extras: Sequence[str] = ()
    unlisted: Sequence[str] = ()

    def __init__(self, nodes: Mapping[str, Factory | None], options: dict[str, Any]) -> None:
        self.names: Sequence[str] = names_of(nodes, "the class of the node")
        self._nodes = {name: Node if made is None else made for name, made in nodes.items()}
        self._calls: dict[str, InputCall] = {}
        self._options = options
        self._observe: Callable[[Any], Any] | None = None

    def prepare(self, settings: Iterable[str]) -> None:
        known = list(settings)
        for name, made in self._nodes.items():
            _check_class(name, made)
        self._calls = {
            name: bind(made, known, f"the constructor of {name},")
            for name, made in self._nodes.items()
        }

    def observe(self, nodes: Sequence[str], function: Callable[..., Any]) -> None:
        if len(nodes) < len(self.names):
            raise TargetError(
                "actors are observed by one function",
                where=place_of(function),
                remedy="observe all of them, and tell them apart by isinstance(node, ...)",
            )
        bind(function, (), "the function that observes", 1)
        self._observe = function

    def world(self, config: Config, inputs: Mapping[str, Input]) -> ActorWorld:
        options = {name: config.get(name, value) for name, value in self._options.items()}
        return ActorWorld(
            {name: partial(call, given=config) for name, call in self._calls.items()},
            observe=self._observe,
            inputs={label: partial(_message, one) for label, one in inputs.items()},
            **options,
        )


HANDLERS = {
    "on_start": "ctx", "on_message": "ctx, sender, msg", "on_timer": "ctx, name", "on_restart": "ctx"
}  # fmt: skip
"""What demi calls, and what it gives besides `self`."""


def _check_class(name: str, made: object) -> None:
    """Raises TargetError for a class that is no Node, or whose handlers cannot take what they are given."""
    if isinstance(made, Node):
        raise TargetError(
            f"{name} is an object of {type(made).__name__}",
            where=user_line(),
            remedy=f"give the class, {{{name!r}: {type(made).__name__}}}; each run makes new objects",
        )
    if not isinstance(made, type):
        return
    if not issubclass(made, Node):
        remedy = f"class {made.__name__}(demi.Node):"
        raise TargetError(f"the class of {name} is no demi.Node", where=user_line(), remedy=remedy)
    for handler, takes in HANDLERS.items():
        function = getattr(made, handler)
        try:
            inspect.signature(function).bind("self", *takes.split(", "))
        except TypeError:
            raise TargetError(
                f"{made.__name__}.{handler} cannot take what demi gives it",
                where=place_of(function),
                remedy=f"def {handler}(self, {takes}):",
            ) from None


def _message(one: Input, args: Any) -> Any:
    """What the node receives.  Raises TargetError for None, which is a forgotten return."""
    message = one.run(args)
    if message is None:
        raise TargetError(
            f"the input {one.label} returned None",
            where=place_of(one.call.function),
            remedy="return the message that the node receives",
        )
    return message


def names_of(nodes: object, value: str) -> tuple[str, ...]:
    """The names of nodes.  value: what stands behind each name, for the error that this raises."""
    if not isinstance(nodes, Mapping) or not nodes:
        raise TargetError(
            f"nodes are name -> {value}, not {nodes!r}"[:200],
            where=user_line(),
            remedy='as in {"n1": ..., "n2": ...}',
        )
    return tuple(nodes)


DEPTH_MAX = 8  # of containers in containers; what is deeper is a structure of the program, not data
_ATOMS = (bool, int, float, str, bytes, type(None), Enum, *VALUES)
_NO = object()


def plain_fields(state: Any) -> dict[str, Any] | Any:
    """The fields of an object whose values are plain data, and whose names begin with no underscore.

    A mapping shows its items, a tuple or other plain value itself; None shows no fields.
    """
    if state is None:
        return {}
    if isinstance(state, Mapping):
        fields: Mapping[Any, Any] = state
    elif dataclasses.is_dataclass(state) and not isinstance(state, type):
        fields = {one.name: getattr(state, one.name) for one in dataclasses.fields(state)}
    else:
        copied = _copy(state, 0)
        if copied is not _NO:
            return copied
        fields = getattr(state, "__dict__", {})
    shown = {}
    for name, value in fields.items():
        copied = _copy(value, 0)
        if isinstance(name, str) and not name.startswith("_") and copied is not _NO:
            shown[name] = copied
    return shown


def _copy(value: Any, depth: int) -> Any:
    """A copy of plain data; _NO for anything else."""
    if isinstance(value, _ATOMS):
        return value
    if depth >= DEPTH_MAX:
        return _NO
    if isinstance(value, dict):
        keys = [_copy(key, depth + 1) for key in value]
        parts = [_copy(part, depth + 1) for part in value.values()]
        return _NO if _NO in keys or _NO in parts else dict(zip(keys, parts, strict=True))
    if isinstance(value, list | tuple | set | frozenset | deque):
        parts = [_copy(part, depth + 1) for part in value]
        if any(part is _NO for part in parts):
            return _NO
        if isinstance(value, tuple):
            return type(value)(*parts) if hasattr(value, "_fields") else tuple(parts)
        return frozenset(parts) if isinstance(value, set | frozenset) else parts
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        parts = [_copy(getattr(value, one.name), depth + 1) for one in dataclasses.fields(value)]
        names = [one.name for one in dataclasses.fields(value)]
        return _NO if any(part is _NO for part in parts) else dict(zip(names, parts, strict=True))
    return _NO


Main = Callable[..., Any] | str | None


def services(
    name: str,
    nodes: Mapping[str, Main],
    *,
    framing: Mapping[int, MakeDecoder] | None = None,
    timers: str = "",
    codec: Codec | None = None,
    life: float = LIFE_SECONDS,
    isolate: Sequence[str] = (),
    packages: Sequence[str] = (),
    prepare: Callable[[Host], None] | None = None,
    escapes: Sequence[str] = (),
    step_seconds: float = STEP_SECONDS,
    run_seconds: float = RUN_SECONDS,
    threads: bool = False,
    databases: Mapping[str, bytes] | None = None,
    clients: Sequence[str] = (),
    models: Mapping[str, ServiceModel] | None = None,
    **options: Unpack[TargetOptions],
) -> TargetBuilder:
    """A target whose nodes are asyncio services, unmodified, each on a host of its own.

    nodes: name -> an async function, which takes settings and its `host` by name; `module:function`, an
    async function of the host in a module of which each host has its own copy; None: a client, which waits
    for inputs.  What the function returns, or puts into `host.state`, is what invariants see: the plain data
    among its fields, or what a function decorated with `observe` makes of it.
    framing: port -> how its bytes are cut into messages, as in {9000: demi.Lines()}; HTTP/1.1 and WebSocket
    are recognized.  The other options are those of `AsyncioWorld`.
    An input is a function or an async function that runs on the node it goes to; it takes its drawn
    arguments, settings and `host` by name.
    models: name -> what stands in the place of the service when the setting `modeled` names it; without that
    setting, demi checks that the model allows what the service does.
    Raises TargetError for arguments of a wrong type and for a function that needs something else.
    """
    world: dict[str, Any] = {
        "timers": timers, "codec": codec, "life": life, "packages": packages, "prepare": prepare,
        "escapes": escapes, "step_seconds": step_seconds, "run_seconds": run_seconds, "threads": threads,
        "clients": clients, "databases": databases,
    }  # fmt: skip
    check_formats(framing, codec)
    world["framing"] = framing
    for service, model in (models or {}).items():
        if service not in nodes or not isinstance(model, ServiceModel):
            raise TargetError(
                f"models={{{service!r}: {model!r}}}"[:200],
                where=user_line(),
                remedy="models are name of a service -> demi.ServiceModel",
            )
    adapter = _Services(nodes, tuple(isolate), world, models or {})
    return TargetBuilder(name, adapter, options, models or {})


async def _waits(host: Host) -> None:
    """A client: it does nothing until an input comes."""


class _Services:
    what = "services"
    pipeline = "default"
    faults: Mapping[str, Make] = ALL_WORLDS | MESSAGES | SERVICES
    extras: Sequence[str] = ("host",)
    unlisted: Sequence[str] = ()

    def __init__(
        self, nodes: Mapping[str, Main], isolate: tuple[str, ...], options: dict[str, Any],
        models: Mapping[str, ServiceModel],
    ) -> None:  # fmt: skip
        self.names: Sequence[str] = names_of(nodes, "an async function")
        self._models = models
        self._nodes = nodes
        self._calls: dict[str, InputCall | str] = {}
        self._observers: dict[str, Callable[[Any], Any]] = {}
        named = [main.partition(":")[0].partition(".")[0] for main in nodes.values() if
                 isinstance(main, str)]  # fmt: skip
        self._isolate = tuple(dict.fromkeys((*isolate, *named)))
        self._options = options

    def prepare(self, settings: Iterable[str]) -> None:
        offered = [*settings, *self.extras]
        for name, main in self._nodes.items():
            if isinstance(main, str):
                if main.count(":") != 1:
                    raise TargetError(
                        f"the service {name} is {main!r}", where=user_line(),
                        remedy="a text names module:function; or give the async function itself",
                    )  # fmt: skip
                self._calls[name] = main
            else:
                self._calls[name] = bind(main or _waits, offered, f"the service {name},")

    def observe(self, nodes: Sequence[str], function: Callable[..., Any]) -> None:
        bind(function, (), "the function that observes", 1)

        def observed(state: Any) -> Any:
            return {} if state is None else function(state)  # a client, say

        self._observers.update(dict.fromkeys(nodes, observed))

    def world(self, config: Config, inputs: Mapping[str, Input]) -> AsyncioWorld:
        options = {name: config.get(name, value) for name, value in self._options.items()}
        models = chosen(self._models, config.get(MODELED, "")) if self._models else {}
        return AsyncioWorld(
            {
                name: Service(
                    call if isinstance(call, str) else _main(call, config),
                    self._observers.get(name, plain_fields),
                    models.get(name),
                )
                for name, call in self._calls.items()
            },
            inputs={label: _input(one) for label, one in inputs.items()},
            isolate=self._isolate,
            **options,
        )


def _main(call: InputCall, config: Config) -> Callable[[Host], Any]:
    """The coroutine of a service: the user's own, so that timers are named by the user's functions."""

    def main(host: Host) -> Any:
        made = call(given={**config, "host": host})
        if not inspect.iscoroutine(made):
            raise TargetError(
                f"{name_of(call.function)} is no async function: it returned {made!r}"[:200],
                where=place_of(call.function),
                remedy="a service is an async function; it may end once its server listens",
            )
        return made

    return _of_module(main, call.function)


def _input(one: Input) -> Callable[[Host, Any], Any]:
    def run(host: Host, args: Any) -> Any:
        return one.run(args, {"host": host})

    return _of_module(run, one.call.function)


def _of_module(function: Callable[..., Any], users: Callable[..., Any]) -> Callable[..., Any]:
    """The function, said to be of the user's module: that is searched for clocks bound before demi."""
    function.__module__ = getattr(users, "__module__", None) or function.__module__
    return function
