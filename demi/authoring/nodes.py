"""Build targets from Python nodes: plain classes (`actors`) or asyncio services (`services`).

A constructor or main function receives the settings that its parameters name. Invariants see the plain
data in the object that a service returns or stores in `host.state`.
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
from demi.authoring.inputs import Input, InputCall, bind, name_of, place_of
from demi.authoring.options import TargetOptions
from demi.core.errors import TargetError, user_line
from demi.core.flags import parse_flag
from demi.core.target import LATENCY, Config
from demi.faults.kinds import Runtime
from demi.interpose.actors.node import Node
from demi.interpose.actors.world import ActorWorld
from demi.interpose.asyncio.host import Host, Service
from demi.interpose.asyncio.world import LIFE_SECONDS, RUN_SECONDS, STEP_SECONDS, AsyncioWorld
from demi.interpose.framing.base import MakeDecoder
from demi.interpose.framing.recognize import Codec, check_formats
from demi.interpose.payload import VALUES
from demi.interpose.service_model import MODELED, ServiceModel, select_models

Factory = Callable[..., Node]


def actors(
    name: str,
    nodes: Mapping[str, Factory | None],
    *,
    network: str = "fifo",
    timers: str = "free",
    lossy: bool = False,
    escapes: Sequence[str] = (),
    **options: Unpack[TargetOptions],
) -> TargetBuilder:
    """Begin a target whose nodes are `Node` objects.

    An input function returns a message, which the node receives as `on_message(ctx, "ext", message)`.
    Raises TargetError for invalid arguments, or a constructor parameter that is not a setting.

    Args:
        nodes: The class or factory of each node, which takes settings by name. None ignores all
            messages.
        network: "fifo", "bag", "causal" or "mailbox".
        timers: "free", "ordered" or "bounded(SECONDS)".
        lossy: Whether a FIFO link may lose messages.
        escapes: The real resources that the nodes may use: "socket" or "file".
    """
    lossy = parse_flag("lossy", lossy)
    world = {"network": network, "timers": timers, "lossy": lossy, "escapes": escapes}
    return TargetBuilder(name, _Actors(nodes, world), options)


class _Actors:
    """The `Adapter` for targets made of actors."""

    what = "actors"
    pipeline = "default"
    runtime = Runtime.ACTORS
    extras: Sequence[str] = ()
    unlisted: Sequence[str] = ()

    def __init__(self, nodes: Mapping[str, Factory | None], options: dict[str, Any]) -> None:
        """Store each node's class or factory, using a plain `Node` for None. Raises TargetError if
        `nodes` is not a mapping.
        """
        self.names: Sequence[str] = names_of(nodes, "the class of the node")
        self._nodes = {name: Node if made is None else made for name, made in nodes.items()}
        self._calls: dict[str, InputCall] = {}
        self._options = options
        self._observe: Callable[[Any], object] | None = None

    def prepare(self, settings: Iterable[str]) -> None:
        """Validate each node's class, and determine which settings its constructor takes."""
        known = list(settings)
        for name, made in self._nodes.items():
            _check_class(name, made)
        self._calls = {
            name: bind(made, known, f"the constructor of {name},")
            for name, made in self._nodes.items()
        }

    def observe(self, nodes: Sequence[str], function: Callable[..., object]) -> None:
        """Register the function that observes the actors, which must cover all of them."""
        if len(nodes) < len(self.names):
            raise TargetError(
                "all actors must be observed by the same function",
                where=place_of(function),
                remedy="observe all of them, and tell them apart by isinstance(node, ...)",
            )
        bind(function, (), "the function that observes", 1)
        self._observe = function

    def world(self, config: Config, inputs: Mapping[str, Input]) -> ActorWorld:
        """Build the actor world for a configuration."""
        options = {name: config.get(name, value) for name, value in self._options.items()}
        return ActorWorld(
            {name: partial(call, given=config) for name, call in self._calls.items()},
            observe=self._observe,
            inputs={label: partial(_message, declared) for label, declared in inputs.items()},
            **options,
        )


HANDLERS = {
    "on_start": "ctx",
    "on_message": "ctx, sender, msg",
    "on_timer": "ctx, name",
    "on_restart": "ctx",
}
"""The handlers that demi calls, with their parameters after `self`."""


def _check_class(name: str, made: object) -> None:
    """Raise TargetError if a node's class is not a `Node`, or a handler has the wrong signature."""
    if isinstance(made, Node):
        raise TargetError(
            f"the node {name} is given as an instance of {type(made).__name__}, but demi needs the"
            " class",
            where=user_line(),
            remedy=f"give the class, {{{name!r}: {type(made).__name__}}}; each run makes new objects",
        )
    if not isinstance(made, type):
        return
    if not issubclass(made, Node):
        remedy = f"class {made.__name__}(demi.Node):"
        raise TargetError(
            f"the class of {name} is not a subclass of demi.Node", where=user_line(), remedy=remedy
        )
    for handler, takes in HANDLERS.items():
        function = getattr(made, handler)
        try:
            inspect.signature(function).bind("self", *takes.split(", "))
        except TypeError:
            raise TargetError(
                f"{made.__name__}.{handler} has the wrong parameters",
                where=place_of(function),
                remedy=f"declare it as def {handler}(self, {takes}):",
            ) from None


def _message(input: Input, args: Any) -> object:
    """Run an input function, and return its message. Raises TargetError if it returns None."""
    message = input.run(args)
    if message is None:
        raise TargetError(
            f"the input {input.label} returned None",
            where=place_of(input.call.function),
            remedy="return the message that the node should receive",
        )
    return message


def names_of(nodes: object, value: str) -> tuple[str, ...]:
    """Return the keys of the `nodes` mapping. Raises TargetError, describing `value`, if it is not one."""
    if not isinstance(nodes, Mapping) or not nodes:
        raise TargetError(
            f"nodes must map each name to {value}, not {nodes!r}"[:200],
            where=user_line(),
            remedy='as in {"n1": ..., "n2": ...}',
        )
    return tuple(nodes)


DEPTH_MAX = 8  # of containers in containers; what is deeper is a structure of the program, not data
_ATOMS = (bool, int, float, str, bytes, type(None), Enum, *VALUES)
_NO = object()


def plain_fields(state: Any) -> object:
    """Return a copy of an object's public fields that hold plain data.

    A mapping gives its items, a plain value gives itself, and None gives no fields.
    """
    if state is None:
        return {}
    if isinstance(state, Mapping):
        fields: Mapping[Any, Any] = state
    elif dataclasses.is_dataclass(state) and not isinstance(state, type):
        fields = {member.name: getattr(state, member.name) for member in dataclasses.fields(state)}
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
    """Deep-copy plain data, or return the sentinel `_NO` for anything else."""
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
        parts = [
            _copy(getattr(value, member.name), depth + 1) for member in dataclasses.fields(value)
        ]
        names = [member.name for member in dataclasses.fields(value)]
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
    """Begin a target whose nodes are unmodified asyncio services, each on its own simulated host.

    Invariants see the plain data in what a service's function returns or stores in `host.state`, unless
    an `observe` function says otherwise. An input is a function, possibly async, that runs on its node
    and takes drawn arguments, settings and `host` by name. The remaining options are those of
    `AsyncioWorld`. Raises TargetError for invalid arguments.

    Args:
        nodes: For each name, an async function that takes settings and `host` by name; or
            `module:function`, of which each host gets its own copy; or None for a client that only
            waits for inputs.
        framing: How each port's bytes are split into messages, as in {9000: demi.Lines()}. HTTP/1.1 and
            WebSocket are detected automatically.
        models: A model that replaces a service if the setting `modeled` names it. Otherwise, demi
            checks that the model allows what the real service does.
    """
    threads = parse_flag("threads", threads)
    world: dict[str, Any] = {
        "timers": timers,
        "codec": codec,
        "life": life,
        "packages": packages,
        "prepare": prepare,
        "escapes": escapes,
        "step_seconds": step_seconds,
        "run_seconds": run_seconds,
        "threads": threads,
        "clients": clients,
        "databases": databases,
    }
    check_formats(framing, codec)
    world["framing"] = framing
    for service, model in (models or {}).items():
        if service not in nodes or not isinstance(model, ServiceModel):
            raise TargetError(
                f"models={{{service!r}: {model!r}}}"[:200],
                where=user_line(),
                remedy="models must map the names of services to demi.ServiceModel objects",
            )
    adapter = _Services(nodes, tuple(isolate), world, models or {})
    return TargetBuilder(name, adapter, options, models or {}, race_timers=not timers)


async def _waits(host: Host) -> None:
    """Do nothing: this is the main function of a client that only runs inputs."""


class _Services:
    """The `Adapter` for targets made of asyncio services."""

    what = "services"
    pipeline = "default"
    runtime = Runtime.ASYNCIO
    extras: Sequence[str] = ("host",)
    unlisted: Sequence[str] = (LATENCY,)

    def __init__(
        self,
        nodes: Mapping[str, Main],
        isolate: tuple[str, ...],
        options: dict[str, Any],
        models: Mapping[str, ServiceModel],
    ) -> None:
        """Store each service's main function. The package of a function that is named by a string is
        added to the packages in `isolate`.
        """
        self.names: Sequence[str] = names_of(nodes, "an async function")
        self._models = models
        self._nodes = nodes
        self._calls: dict[str, InputCall | str] = {}
        self._observers: dict[str, Callable[[Any], Any]] = {}
        named = [
            main.partition(":")[0].partition(".")[0]
            for main in nodes.values()
            if isinstance(main, str)
        ]
        self._isolate = tuple(dict.fromkeys((*isolate, *named)))
        self._options = options

    def prepare(self, settings: Iterable[str]) -> None:
        """Validate each service's main function, and determine which settings it takes."""
        offered = [*settings, *self.extras]
        for name, main in self._nodes.items():
            if isinstance(main, str):
                if main.count(":") != 1:
                    raise TargetError(
                        f"{main!r} is not a valid entry point for the service {name}",
                        where=user_line(),
                        remedy="give a string of the form module:function, or the async function itself",
                    )
                self._calls[name] = main
            else:
                self._calls[name] = bind(main or _waits, offered, f"the service {name},")

    def observe(self, nodes: Sequence[str], function: Callable[..., object]) -> None:
        """Register the function that observes these services."""
        bind(function, (), "the function that observes", 1)

        def observed(state: Any) -> Any:
            """Apply the user's observer, or return no fields if the service has no state yet."""
            return {} if state is None else function(state)  # a client, say

        self._observers.update(dict.fromkeys(nodes, observed))

    def world(self, config: Config, inputs: Mapping[str, Input]) -> AsyncioWorld:
        """Build the asyncio world for a configuration."""
        options = {name: config.get(name, value) for name, value in self._options.items()}
        models = select_models(self._models, config.get(MODELED, "")) if self._models else {}
        return AsyncioWorld(
            {
                name: Service(
                    call if isinstance(call, str) else _main(call, config),
                    self._observers.get(name, plain_fields),
                    models.get(name),
                )
                for name, call in self._calls.items()
            },
            inputs={label: _input(declared) for label, declared in inputs.items()},
            isolate=self._isolate,
            latency=str(config.get(LATENCY, "")).lower(),
            **options,
        )


def _main(call: InputCall, config: Config) -> Callable[[Host], Any]:
    """Return a service's main function with its settings bound.

    It returns the user's own coroutine, so that timers are named after the user's functions.
    """

    def main(host: Host) -> Any:
        """Create the service's coroutine. Raises TargetError if its function is not async."""
        made = call(given={**config, "host": host})
        if not inspect.iscoroutine(made):
            raise TargetError(
                f"{name_of(call.function)} is not an async function: it returned {made!r}"[:200],
                where=place_of(call.function),
                remedy="define the service with async def; it may return once its server listens",
            )
        return made

    return _copy_module_name(main, call.function)


def _input(input: Input) -> Callable[[Host, Any], Any]:
    """Adapt a declared input to the (host, args) signature that the world calls."""

    def run(host: Host, args: Any) -> Any:
        """Run the input function on a host."""
        return input.run(args, {"host": host})

    return _copy_module_name(run, input.call.function)


def _copy_module_name(
    function: Callable[..., Any], users: Callable[..., Any]
) -> Callable[..., Any]:
    """Copy `__module__` from the user's function `users` to its wrapper `function`, and return the
    wrapper. demi searches that module for clock functions that were bound at import time.
    """
    function.__module__ = getattr(users, "__module__", None) or function.__module__
    return function
