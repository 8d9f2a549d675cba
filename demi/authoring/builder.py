"""Collect decorated functions into a `Target`, much as pytest collects tests."""

from __future__ import annotations

import inspect
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cached_property, partial
from math import inf
from typing import Any, Protocol, overload

from demi.authoring.faults import (
    check_fault_name,
    explain_impossible_event,
    fault_generator,
)
from demi.authoring.inputs import (
    NOTHING,
    Draw,
    Input,
    bind,
    declare_input,
    domain_of,
    name_of,
    place_of,
)
from demi.authoring.liveness import Obligation
from demi.authoring.options import TargetOptions, faults_of, validate_options, weight_of
from demi.authoring.properties import (
    CallProperty,
    ObservedHistory,
    Property,
    Quiescence,
    Transition,
    state_invariant,
)
from demi.authoring.readiness import START_SECONDS, Readiness
from demi.core.errors import TargetError, nearest, user_frame, user_line
from demi.core.events import External, Item
from demi.core.flags import parses_flags
from demi.core.invariant import Invariant, View
from demi.core.quoting import visible
from demi.core.target import (
    EPISODES,
    HANG_LIMIT,
    SCENARIO,
    Choice,
    Config,
    Conjecture,
    Profile,
    Scenario,
    State,
    Target,
)
from demi.core.world import World
from demi.faults.in_force import group_long_stops
from demi.faults.kinds import Runtime, Scope, declarable
from demi.faults.recognize import resolve_name, with_distinct_name
from demi.history.workloads.ledger import Ledger
from demi.interpose.service_model import MODELED, ModelCovers, ServiceModel, without_models

Drawn = Callable[[Draw], Sequence[External]]
Premise = Callable[[View], bool]


class Adapter(Protocol):
    """The interface between `TargetBuilder` and one kind of world.

    Attributes:
        what: The name of the kind, for error messages.
        names: The names of the nodes.
        pipeline: The minimization pipeline that suits it.
        runtime: How its nodes run, which decides the faults that it supports.
        extras: The parameters that its inputs may take besides drawn values and settings.
    """

    what: str
    pipeline: str
    names: Sequence[str]
    runtime: Runtime
    extras: Sequence[str]
    unlisted: Sequence[str]
    """The settings that its worlds understand although the target does not declare them."""

    def prepare(self, settings: Iterable[str]) -> None:
        """Determine which settings each node takes. Raises TargetError."""

    def observe(self, nodes: Sequence[str], function: Callable[..., Any]) -> None:
        """Register `function` as what produces the observed state of these nodes. Raises TargetError."""

    def world(self, config: Config, inputs: Mapping[str, Input]) -> World:
        """Build the world for a configuration, with these inputs."""


class TargetBuilder:
    """A target under construction, to which decorators add inputs, faults and properties.

    `demi fuzz FILE` finds it under any variable name. Each decorated function receives what its
    parameters name: settings of the target, drawn values, and what its kind of world provides.
    """

    def __init__(
        self,
        name: str,
        adapter: Adapter,
        options: TargetOptions,
        models: Mapping[str, ServiceModel] = NOTHING,
        *,
        race_timers: bool = False,
    ) -> None:
        """Validate the name and options of a new target, and raise TargetError if they are invalid.

        `adapter` builds the target's kind of world, and `models` are the models that may replace its
        services.
        """
        if problem := describe_wrong_name(name):
            raise TargetError(
                problem, where=user_line(), remedy=f'as in demi.{adapter.what}("bank", ...)'
            )
        self.name = name
        self._place = user_line()
        self._adapter = adapter
        self._options = validate_options(options)
        self._settings = dict(self._options.get("settings", {}))
        self._models = models
        self._race_timers = race_timers
        if models:
            self._settings[MODELED] = ""
        frame = user_frame()
        about = self._options.get("doc") or (frame.f_globals.get("__doc__") if frame else "")
        self._doc = (str(about or "").strip() or name).splitlines()[0]
        self._inputs: dict[str, Input] = {}
        self._choices: list[Choice] = []
        self._scenarios: dict[str, Scenario] = {}
        self._invariants: list[Callable[[Config], Invariant]] = []
        self._checks_under_settings: list[tuple[str, Invariant]] = []
        self._states: Callable[[Config], Iterable[State]] | None = None
        self._conjectures: list[Conjecture] = []
        self._undecorated: list[Premise] = []  # of `leads_to`
        self._read_ledger: Callable[[View], Ledger] | None = None
        self._rules: tuple[str, ...] = ()
        self._readiness: list[Readiness] = []
        self._abstract: Callable[[View], object] | None = None
        adapter.prepare(self._settings)
        self.check(*(ModelCovers(service, model) for service, model in models.items()))
        self.check(*self._options.get("invariants", ()))
        for word, (places, weight) in faults_of(self._options.get("faults", ())).items():
            self.fault(word, *places, weight=weight)

    # ---- what the outside does

    @overload
    def input[F: Callable[..., Any]](self, function: F, /) -> F:
        """Declare an input for any node, when used as a bare decorator."""
        ...

    @overload
    def input[F: Callable[..., Any]](
        self, *nodes: str, weight: float = 1.0, **arguments: Any
    ) -> Callable[[F], F]:
        """Return a decorator that declares an input for the given nodes."""
        ...

    def input(self, *nodes: Any, weight: float = 1.0, **arguments: Any) -> Any:
        """Declare the decorated function as an external input, labelled with the function's name.

        Raises TargetError for an unknown node, an argument that the function does not take, or an empty
        range.

        Args:
            nodes: The nodes that it may go to; by default, all. One is drawn each time.
            weight: How often it is drawn, relative to the other inputs and faults. 0 makes it a
                set-up step, which happens only where a `prefix` or `postfix` names it.
            arguments: What each argument is drawn from: a range, a list of values, or a function of a
                `Draw`.
        """
        if len(nodes) == 1 and callable(nodes[0]):
            return self.input()(nodes[0])
        is_set_up = weight == 0 and not isinstance(weight, bool)
        to, share = self._resolve_node_names(nodes), 0 if is_set_up else weight_of(weight)
        domains = {name: domain_of(name, given) for name, given in arguments.items()}

        def declare[F: Callable[..., Any]](function: F) -> F:
            """Register the function as an input, and return it unchanged."""
            offered = [*self._settings, *self._adapter.extras]
            made = declare_input(function, to, domains, offered, self._inputs)
            self._inputs[made.label] = replace(made, is_set_up=is_set_up)
            if not is_set_up:
                self._add_choice(
                    made.label, share, lambda draw: [made.external(draw)], is_input=True
                )
            return function

        return declare

    @overload
    def external[F: Callable[..., Any]](self, function: F, /) -> F:
        """Declare a generator of external events, when used as a bare decorator."""
        ...

    @overload
    def external[F: Callable[..., Any]](self, /, *, weight: float = 1.0) -> Callable[[F], F]:
        """Return a decorator that declares a generator of external events with this weight."""
        ...

    def external(self, function: Any = None, /, *, weight: float = 1.0) -> Any:
        """Declare a function of a `Draw` that returns an external event, or several as an atomic group.

        Use it for anything that a plain input or a named fault cannot express.
        """
        share = weight_of(weight)

        def declare[F: Callable[..., Any]](function: F) -> F:
            """Register the function as a generator of external events, and return it unchanged."""
            bind(function, (), "the function of external events", 1)
            label = name_of(function)
            place = place_of(function)
            self._add_choice(
                label,
                share,
                lambda draw: self._validate_events(_externals(function(draw), label, place), place),
            )
            return function

        return declare if function is None else declare(function)

    def scenario[F: Callable[..., Any]](self, function: F, /, *, name: str = "") -> F:
        """Declare a generator that yields faults, repairs, actions and waits in the order of an incident.

        It takes a `demi.ScenarioRun`. Scenarios get half of the runs of a search, and `--scenario NAME` gives
        all runs to one. Only for `demi.replicated` and `demi.processes`.
        """
        name = name or name_of(function)
        if self._adapter.what != "processes" or self._options.get("strategy", EPISODES) != EPISODES:
            what = "a scenario needs processes that are searched in episodes"
            raise TargetError(
                what, where=user_line(), remedy="leave out `strategy`, or use prefix=[...]"
            )
        if not inspect.isgeneratorfunction(function) or name in self._scenarios:
            raise TargetError(
                f"the scenario {name} "
                + ("exists already" if name in self._scenarios else "has no yield"),
                where=user_line(),
                remedy='write a function of its own, as in: def incident(run): yield demi.crash("n1")',
            )
        bind(function, (), "the scenario", 1)
        self._scenarios[name] = Scenario(name, function, self._validate_events)
        return function

    def fault(self, word: str, *nodes: str, weight: float = 1.0) -> None:
        """Let the fuzzer inject a kind of fault, together with its repair.

        Args:
            word: Its name, such as `crash`, `cut` or `pause`. The manual's page on faults lists them all.
            nodes: Where it may happen; by default, anywhere. A link fault picks a link that carries
                traffic, in either direction. If exactly two nodes are named, the first is the sender or
                client.
        """
        known = declarable(self._adapter.runtime)
        check_fault_name(word, self._adapter.runtime, self._adapter.what)
        among = self._resolve_node_names(nodes)
        if known[word].scope is not Scope.NODE and len(among) < 2:
            raise TargetError(
                f"the fault {word!r} needs two nodes, but got: {', '.join(among) or 'none'}",
                where=user_line(),
            )
        directed = len(nodes) == 2
        self._add_choice(
            word,
            weight_of(weight),
            fault_generator(known[word], self._adapter.runtime, among, directed),
        )

    def _validate_events(self, events: Sequence[External], place: str) -> Sequence[External]:
        """Return the events, or raise TargetError at `place` if one can never happen in this world."""
        adapter = self._adapter
        for event in events:
            why = explain_impossible_event(
                event, adapter.what, adapter.names, adapter.runtime, self._inputs
            )
            if why is not None:
                raise TargetError(why[0], where=place, remedy=why[1])
        return [resolve_name(event, adapter.runtime, self._inputs) for event in events]

    def _resolve_names(self, items: Iterable[Item]) -> tuple[Item, ...]:
        """Return some items, in which each input that has the name of a fault says that it is an input."""
        runtime = self._adapter.runtime
        return tuple(
            resolve_name(item, runtime, self._inputs) if isinstance(item, External) else item
            for item in items
        )

    def _add_choice(self, name: str, weight: float, drawn: Drawn, is_input: bool = False) -> None:
        """Add a weighted generator of external events to the fuzzing profile."""

        def make(below: Callable[[int], int], names: Sequence[str], i: int) -> Sequence[External]:
            """Generate the events of this choice from the run's random numbers."""
            return drawn(Draw(below, names, i))

        self._choices.append(Choice(name, weight, make, is_input=is_input))

    @overload
    def ready[F: Callable[..., Any]](self, function: F, /) -> F: ...

    @overload
    def ready[F: Callable[..., Any]](
        self, /, *, within: float = START_SECONDS
    ) -> Callable[[F], F]: ...

    def ready(self, function: Any = None, /, *, within: float = START_SECONDS) -> Any:
        """Let every run wait for the decorated function of the view, before any input or fault.

        It returns None once the system is ready, and until then a text that says what is missing. If
        that takes more than `within` virtual seconds, the search ends with that text as an error. Only
        for `demi.processes`.
        """
        if self._adapter.what != "processes":
            raise TargetError(
                f"ready is not available for {self._adapter.what}",
                where=user_line(),
                remedy="begin the runs with prefix=[demi.Wait()]",
            )
        _obligation_factory(None, within, 0)  # for its check of the limit

        def declare[F: Callable[..., Any]](function: F) -> F:
            bind(function, (), "the function under ready,", 1)
            title = name_of(function)
            judge = Property(title, "the system becomes ready", function, place_of(function))
            self._readiness.append(Readiness(judge, within))
            self.check(self._readiness[-1])
            return function

        return declare if function is None else declare(function)

    # ---- what must hold

    @overload
    def invariant[F: Callable[..., Any]](self, function: F, /) -> F:
        """Declare an invariant, when used as a bare decorator."""
        ...

    @overload
    def invariant[F: Callable[..., Any]](
        self, /, *, name: str = "", local: bool = False, premise: Premise | None = None
    ) -> Callable[[F], F]:
        """Return a decorator that declares an invariant with these options."""
        ...

    @parses_flags
    def invariant(
        self,
        function: Any = None,
        /,
        *,
        name: str = "",
        local: bool = False,
        premise: Premise | None = None,
    ) -> Any:
        """Declare a function of the view as an invariant, which must hold in every state.

        The function returns None while the property holds, and otherwise a message or a `Detail`. Nodes
        named in the message become the violation's nodes. Its docstring should state the property.

        Args:
            name: The name of the violation; by default, the function's.
            local: Whether it looks at one node at a time, and never compares nodes at one moment.
            premise: A function of the view that says when to check. `demi fuzz` reports if it was never
                true.
        """
        if premise is not None:
            _check_premise(premise)
        return self._declare_property(
            function, name, 1, lambda judge: state_invariant(judge, local, premise)
        )

    @overload
    def transition[F: Callable[..., Any]](self, function: F, /) -> F:
        """Declare a transition property, when used as a bare decorator."""
        ...

    @overload
    def transition[F: Callable[..., Any]](
        self, /, *, name: str = "", restarts: bool = False
    ) -> Callable[[F], F]:
        """Return a decorator that declares a transition property with these options."""
        ...

    @parses_flags
    def transition(self, function: Any = None, /, *, name: str = "", restarts: bool = False) -> Any:
        """Declare a function of (before, now) that must hold for any two consecutive states of a node.

        With `restarts`, a restarted node is also compared with its state before the crash.
        """
        return self._declare_property(function, name, 2, lambda judge: Transition(judge, restarts))

    @overload
    def quiescence[F: Callable[..., Any]](self, function: F, /) -> F:
        """Declare a quiescence property, when used as a bare decorator."""
        ...

    @overload
    def quiescence[F: Callable[..., Any]](self, /, *, name: str = "") -> Callable[[F], F]:
        """Return a decorator that declares a quiescence property with this name."""
        ...

    def quiescence(self, function: Any = None, /, *, name: str = "") -> Any:
        """Declare a function of the view that must hold whenever no message can arrive and no timer can
        fire.

        If some timer is always armed, the property is never checked.
        """
        return self._declare_property(function, name, 1, Quiescence)

    @overload
    def eventually[F: Callable[..., Any]](self, function: F, /) -> F:
        """Declare a liveness property, when used as a bare decorator."""
        ...

    @overload
    def eventually[F: Callable[..., Any]](
        self, /, *, name: str = "", within: float = 0, events: int = 0
    ) -> Callable[[F], F]:
        """Return a decorator that declares a liveness property with these limits."""
        ...

    def eventually(
        self, function: Any = None, /, *, name: str = "", within: float = 0, events: int = 0
    ) -> Any:
        """No run leaves the decorated function of the view unsatisfied for ever.

        It returns None while nothing is owed, and otherwise a text that says what is.  That is a violation
        where nothing more can happen (a deadlock), and where the run is back in a state in which it was, so
        that it can go round for ever (a livelock).  Fairness: a message that stays deliverable is delivered
        in the end, a timer that stays armed fires, and a restart or heal that stays possible comes; other
        inputs and faults need not.

        within, events: it is also a violation (a hang) to make no progress for so many virtual seconds, or
        for so many events, counted from the end of the last fault.  Returning a new text is progress.
        Without either, a search reports 30 seconds without progress as a possible hang.
        """
        return self._declare_property(function, name, 1, _obligation_factory(None, within, events))

    def leads_to[F: Callable[..., Any]](
        self, premise: Premise, *, name: str = "", within: float = 0, events: int = 0
    ) -> Callable[[F], F]:
        """Declare that whenever `premise` is true of the view, the decorated function eventually returns
        None.

        See `eventually` for the other arguments.
        """
        _check_premise(premise)
        declare = self._declare_property(
            None, name, 1, _obligation_factory(premise, within, events)
        )
        self._undecorated.append(premise)

        def decorate(function: F) -> F:
            """Register the function as the obligation that follows the premise, and return it unchanged."""
            self._undecorated.remove(premise)
            made: F = declare(function)
            return made

        return decorate

    @overload
    def history[F: Callable[..., Any]](self, function: F, /) -> F:
        """Declare a history property, when used as a bare decorator."""
        ...

    @overload
    def history[F: Callable[..., Any]](self, /, *, name: str = "") -> Callable[[F], F]:
        """Return a decorator that declares a history property with this name."""
        ...

    def history(self, function: Any = None, /, *, name: str = "") -> Any:
        """Declare a function of the clients' operations that must hold whenever an operation ends.

        Clients record their operations in a `Journal` stored as `self.history`. Those of
        `demi.replicated` need none.
        """
        return self._declare_property(
            function, name, 1, partial(ObservedHistory, read_ledger=self._read_ledger)
        )

    @overload
    def calls[F: Callable[..., Any]](self, function: F, /) -> F:
        """Declare a property of calls, when used as a bare decorator."""
        ...

    @overload
    def calls[F: Callable[..., Any]](self, /, *, name: str = "") -> Callable[[F], F]:
        """Return a decorator that declares a property of calls with this name."""
        ...

    def calls(self, function: Any = None, /, *, name: str = "") -> Any:
        """Declare a function of the calls between services that must hold whenever a call progresses.

        An example is `return calls("shop POST /buy").answered(200).each(...)`; see `demi.Calls`. Other
        properties can read the same calls as `view.calls`.
        """
        self._require_calls()
        return self._declare_property(function, name, 1, CallProperty)

    def _require_calls(self) -> None:
        """Raise TargetError if this kind of world does not track calls between services."""
        if self._adapter.runtime is Runtime.ACTORS:
            raise TargetError(
                f"demi does not track calls between {self._adapter.what}",
                where=user_line(),
                remedy=(
                    "use demi.services, demi.programs or demi.processes, with nodes that "
                    "communicate over HTTP"
                ),
            )

    def _declare_property(
        self,
        function: Any,
        name: str,
        positions: int,
        kind: Callable[[Property], Invariant],
        adapt: Callable[[Any, Config], Obligation] | None = None,
    ) -> Any:
        """Register `function` as a property of the given kind, or return a decorator that does so."""

        def declare[F: Callable[..., Any]](function: F) -> F:
            """Register the function as a property, and return it unchanged."""
            call = bind(function, self._settings, "the invariant", positions)
            title = name or name_of(function)
            lines = str(getattr(function, "__doc__", None) or "").strip().splitlines()
            doc, place = lines[0] if lines else title.replace("_", " "), place_of(function)

            def make_invariant(config: Config) -> Invariant:
                """Build the invariant for one configuration."""
                made = kind(Property(title, doc, partial(call, given=config), place))
                if not isinstance(made, Obligation):
                    return made
                return (adapt or with_hang_limit)(made, config)

            self._invariants.append(make_invariant)
            return function

        return declare if function is None else declare(function)

    def check(self, *invariants: Invariant) -> None:
        """Add invariant objects, such as `demi.Linearizable(demi.Register())`.

        Raises TargetError for others.

        `demi.Serial()` needs no model: the clients' journals must match some sequential order of the
        inputs.
        """
        for invariant in invariants:
            if isinstance(invariant, type) or not callable(getattr(invariant, "check", None)):
                raise TargetError(
                    f"{invariant!r} is not an invariant"[:200],
                    where=user_line(),
                    remedy=(
                        "pass an object, as in check(demi.Linearizable(demi.Register())); "
                        "declare functions with a decorator"
                    ),
                )
            if getattr(invariant, "of_calls", False):
                self._require_calls()
            self._invariants.append(_constant_invariant(invariant))

    def abstract(self, function: Callable[[View], object]) -> Callable[[View], object]:
        """Declare a function of the view that maps each state to an abstract state, for measuring coverage.

        `demi fuzz` reports how many abstract states it saw, and whether new ones still appeared. By
        default, states are alike if their numbers and lengths rank the nodes in the same order and all
        else is equal.
        """
        bind(function, (), "the function under abstract,", 1)
        self._abstract = function
        return function

    # ---- what invariants see

    @overload
    def observe[F: Callable[..., Any]](self, function: F, /) -> F:
        """Declare the observer of all nodes, when used as a bare decorator."""
        ...

    @overload
    def observe[F: Callable[..., Any]](self, *nodes: str) -> Callable[[F], F]:
        """Return a decorator that declares the observer of these nodes."""
        ...

    def observe(self, *nodes: Any) -> Any:
        """Declare the function that returns what invariants and traces see of these nodes (by default,
        all).

        It should return a new value each time, such as a NamedTuple or a fresh dictionary.
        """
        if len(nodes) == 1 and callable(nodes[0]):
            return self.observe()(nodes[0])
        among = self._resolve_node_names(nodes)

        def declare[F: Callable[..., Any]](function: F) -> F:
            """Register the function as the nodes' observer, and return it unchanged."""
            self._adapter.observe(among, function)
            return function

        return declare

    # ---- induction

    def states[F: Callable[..., Any]](self, function: F) -> F:
        """Declare a generator of the states from which `demi induct` starts.

        Each state is a pair: the fields of each node by name, and a list of (sender, receiver, message)
        in flight.
        """
        bound = bind(function, self._settings, "the function of states")
        self._states = lambda config: _states(function, bound(given=config))
        return function

    def conjecture[F: Callable[..., Any]](self, function: F) -> F:
        """Declare a function of (view, messages) as an extra invariant for `demi induct` only.

        `messages` are those in flight, as (sender, receiver, message). The function returns None or a
        message.
        """
        bind(function, (), "the conjecture", 2)
        self._conjectures.append(Conjecture(name_of(function), function))
        return function

    # ---- the target

    @cached_property
    def target(self) -> Target:
        """The immutable `Target` that the engines use. Set its other fields with `dataclasses.replace`."""
        for premise in self._undecorated:
            raise TargetError(
                f"leads_to({name_of(premise)}) was called, but does not decorate a function",
                where=place_of(premise),
                remedy=(
                    "write @target.leads_to(premise) above a function that returns None once the "
                    "goal is reached"
                ),
            )
        for items in (self._options.get("prefix", ()), self._options.get("postfix", ())):
            self._validate_events(
                [item for item in items if isinstance(item, External)], self._place
            )
        return Target(
            name=self.name,
            doc=self._doc,
            make=self._make,
            invariants=self._list_invariants,
            profile=self._profile,
            defaults=self._settings,
            vary=self._options.get("vary", NOTHING),
            allowed=self._options.get("allowed", NOTHING),
            since=self._options.get("since", NOTHING),
            rules=self._rules,
            abstract=self._abstract,
            conditions={check.name: check.holds for check in self._readiness},
            bugs={bug.name: bug for bug in self._options.get("bugs", ())},
            pipeline=self._adapter.pipeline,
            states=self._states,
            conjectures=tuple(self._conjectures),
            real=without_models if self._models else lambda config: None,
            unlisted=("timers", HANG_LIMIT, *self._adapter.unlisted),
        )

    def __demi_target__(self) -> Target:
        """Return the finished target; this is how demi recognizes a builder."""
        return self.target

    def _list_invariants(self, config: Config) -> list[Invariant]:
        further = [check for setting, check in self._checks_under_settings if config.get(setting)]
        return [*(make(config) for make in self._invariants), *further]

    def _make(self, config: Config) -> World:
        """Build the world for a configuration."""
        inputs = {label: declared.with_config(config) for label, declared in self._inputs.items()}
        return self._adapter.world(config, inputs)

    def _profile(self, config: Config) -> Profile:
        """Build the fuzzing profile from the options and the declared inputs and faults."""
        options = self._options
        prefix = (
            *(check.wait for check in self._readiness),
            *self._resolve_names(options.get("prefix", ())),
        )
        fixed = group_long_stops((*prefix, *self._resolve_names(options.get("postfix", ()))))
        return Profile(
            prefix=fixed[: len(prefix)],
            choices=tuple(with_distinct_name(choice, self._inputs) for choice in self._choices),
            items=options.get("items", (1, 5)),
            spacing=options.get("spacing", (0, 5)),
            postfix=fixed[len(prefix) :],
            steps=options.get("steps", 300),
            weights=options.get("weights", NOTHING),
            strategy=options.get("strategy", "mixed"),
            race_timers=self._race_timers and "timers" not in config,
            has_default_steps="steps" not in options,
            scenarios=tuple(self._scenarios.values()),
            only_scenario="" if SCENARIO in self._settings else config.get(SCENARIO, ""),
        )

    def _resolve_node_names(self, nodes: Sequence[Any]) -> tuple[str, ...]:
        """Return the given node names, or all if there are none. Raises TargetError for an unknown one."""
        for name in nodes:
            if name not in self._adapter.names:
                raise TargetError(
                    f"the target has no node called {name!r}",
                    where=user_line(),
                    remedy=nearest(str(name), self._adapter.names),
                )
        return tuple(nodes) or tuple(self._adapter.names)


def describe_wrong_name(name: object) -> str:
    """Return why a target cannot have this name, or "" if it can."""
    if not isinstance(name, str) or not name:
        return f"the name of a target must be a non-empty string, not {name!r}"[:200]
    # The joiners inside an emoji are not printable by themselves, but are part of what is seen.
    if not name.isprintable() and visible(name) != name:
        return f"the name of a target cannot have invisible characters, as {name!r} has"[:200]
    return ""


def state_rules(target: TargetBuilder, setting: str) -> TargetBuilder:
    """Declare that one of a target's settings only states the version of demi's rules."""
    target._rules += (setting,)
    return target


def offer_history(target: TargetBuilder, read_ledger: Callable[[View], Ledger]) -> None:
    """Give the operations of a workload to the functions under `@target.history`."""
    target._read_ledger = read_ledger


def check_under_setting(target: TargetBuilder, setting: str, invariant: Invariant) -> None:
    """Add an invariant that only the runs with some setting have."""
    target._checks_under_settings.append((setting, invariant))


def declare_obligation(
    target: TargetBuilder,
    function: Callable[[View], object],
    adapt: Callable[[Any, Config], Obligation],
    kind: Callable[[Property], Obligation],
) -> None:
    """Do what `target.eventually` does. `adapt` gives the obligation the limits of a run's settings."""
    target._declare_property(function, "", 1, kind, adapt)


def declare_check(target: TargetBuilder, make: Callable[[Config], Invariant]) -> None:
    """Do what `target.check` does, for an invariant that depends on a run's settings."""
    target._invariants.append(make)


def _obligation_factory(
    premise: Premise | None, within: object, events: object
) -> Callable[[Property], Obligation]:
    """Return a function that creates an obligation with these limits. Raise TargetError for a bad one."""
    if isinstance(within, bool) or not isinstance(within, int | float) or not 0 <= within < inf:
        remedy = "give a number of virtual seconds, as in within=30"
        raise TargetError(f"within={within!r}"[:200], where=user_line(), remedy=remedy)
    if isinstance(events, bool) or not isinstance(events, int) or events < 0:
        remedy = "give a whole number of events, as in events=1000"
        raise TargetError(f"events={events!r}"[:200], where=user_line(), remedy=remedy)
    return partial(Obligation, premise=premise, limit_seconds=within, limit_events=events)


def with_hang_limit(obligation: Obligation, config: Config) -> Obligation:
    """Return an obligation with the time limit of the setting `hang_limit`, if that is given."""
    if HANG_LIMIT not in config:
        return obligation
    return obligation.with_assumed_limit(_hang_limit(config[HANG_LIMIT]))


def _hang_limit(setting: object) -> float:
    """Return the seconds that the setting `hang_limit` stands for. Raise TargetError if it is no number."""
    with suppress(ValueError):
        if 0 <= (seconds := float(str(setting))) < inf:
            return seconds
    raise TargetError(
        f"{HANG_LIMIT}={setting!r} is not a number of seconds"[:200],
        remedy=f"give a number of virtual seconds, as in --set {HANG_LIMIT}=120, or 0 for no limit",
    )


def _constant_invariant(invariant: Invariant) -> Callable[[Config], Invariant]:
    """Return a function that gives the same invariant for every configuration."""
    return lambda config: invariant


def _externals(made: object, label: str, place: str) -> Sequence[External]:
    """Return a user function's result as a list of external events. Raises TargetError if it is not one."""
    events = [made] if isinstance(made, External) else made
    if not isinstance(events, list | tuple) or not all(isinstance(e, External) for e in events):
        raise TargetError(
            f"{label} returned {made!r}"[:200],
            where=place,
            remedy='return external events, as in [demi.crash("n1"), demi.restart("n1")]',
        )
    return events


def _check_premise(premise: Premise) -> None:
    """Raise TargetError unless `premise` is a function of one argument, the view."""
    bind(premise, (), "the premise", 1)


def _states(function: Callable[..., object], found: object) -> Iterator[State]:
    """Convert `found`, the (node fields, messages) pairs from the user's generator `function`, to `State`
    objects. Raises TargetError for anything else.
    """
    for item in found if isinstance(found, Iterable) else (found,):
        match item:
            case (Mapping() as nodes, list() | tuple() as messages) if all(
                isinstance(fields, Mapping) for fields in nodes.values()
            ) and all(isinstance(each, tuple) and len(each) == 3 for each in messages):
                yield State(nodes, messages)
            case _:
                raise TargetError(
                    f"{name_of(function)} yielded {item!r}, which is not a state"[:200],
                    where=place_of(function),
                    remedy=(
                        "yield each state as the fields of the nodes and a list of messages, as in"
                        ' {"a": {"leads": True}}, [("a", "b", 3)]'
                    ),
                )
