"""A target that is written like a test: functions with decorators, collected into a `Target`.

What a target says of itself is a list of small things (a node, an input, a fault, an
invariant), each of which is a function with a name; so each is declared where it is defined, and the frozen
`Target` that the engines know is made of them when it is asked for.

Not here: the worlds (`nodes.py`, `programs.py`), each with what its inputs may do.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import cached_property, partial
from math import inf
from typing import Any, Protocol, TypeVar, overload

from demi.authoring.faults import ON_LINKS, OTHER_NAMES, Make, fitting, impossible
from demi.authoring.inputs import NOTHING, Draw, Input, bind, declared, domain_of, name_of, place_of
from demi.authoring.liveness import Obligation
from demi.authoring.options import TargetOptions, checked, faults_of, weight_of
from demi.authoring.properties import (
    CallProperty,
    ObservedHistory,
    Property,
    Quiescence,
    Transition,
    state_invariant,
)
from demi.core.errors import TargetError, nearest, user_frame, user_line
from demi.core.events import External
from demi.core.invariant import Invariant, View
from demi.core.target import HANG_LIMIT, Choice, Config, Conjecture, Profile, State, Target
from demi.core.world import World
from demi.interpose.service_model import MODELED, ModelCovers, ServiceModel, without_models

F = TypeVar("F", bound=Callable[..., Any])
Drawn = Callable[[Draw], Sequence[External]]
Premise = Callable[[View], bool]


class Adapter(Protocol):
    """One kind of world.  what: the kind, as errors call it.  names: its nodes.

    pipeline: that of the minimizer which suits it.  faults: those that it has.
    extras: what its inputs may take besides drawn values and settings.
    """

    what: str
    pipeline: str
    names: Sequence[str]
    faults: Mapping[str, Make]
    extras: Sequence[str]
    unlisted: Sequence[str]
    """The settings that its worlds understand although the target does not declare them."""

    def prepare(self, settings: Iterable[str]) -> None:
        """Find out which settings the nodes take.  Raises TargetError."""

    def observe(self, nodes: Sequence[str], function: Callable[..., Any]) -> None:
        """What invariants see of these nodes is what `function` returns.  Raises TargetError."""

    def world(self, config: Config, inputs: Mapping[str, Input]) -> World:
        """A world under a configuration."""


class TargetBuilder:
    """A target in the making; `demi fuzz FILE` finds it under any name.

    Functions are given to it with decorators.  Each takes what it needs by the names of its parameters:
    settings of the target, drawn values, and what its kind of world offers.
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
        if not isinstance(name, str) or not name.isprintable() or not name:
            raise TargetError(
                f"the name of a target is a text, not {name!r}"[:200],
                where=user_line(),
                remedy=f'as in demi.{adapter.what}("bank", ...)',
            )
        self.name = name
        self._place = user_line()
        self._adapter = adapter
        self._options = checked(options)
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
        self._invariants: list[Callable[[Config], Invariant]] = []
        self._states: Callable[[Config], Iterable[State]] | None = None
        self._conjectures: list[Conjecture] = []
        self._undecorated: list[Premise] = []  # of `leads_to`
        self._abstract: Callable[[View], object] | None = None
        adapter.prepare(self._settings)
        self.check(*(ModelCovers(service, model) for service, model in models.items()))
        self.check(*self._options.get("invariants", ()))
        for word, (at, weight) in faults_of(self._options.get("faults", ())).items():
            self.fault(word, *at, weight=weight)

    # ---- what the outside does

    @overload
    def input(self, function: F, /) -> F: ...
    @overload
    def input(self, *nodes: str, weight: float = 1.0, **arguments: Any) -> Callable[[F], F]: ...
    def input(self, *nodes: Any, weight: float = 1.0, **arguments: Any) -> Any:
        """The decorated function is an input from outside, called by its name.

        nodes: where it may go, one of which is drawn; all nodes if none is named.
        weight: how often it is drawn, compared with the other inputs and faults.
        arguments: for each argument what it is drawn from: a range, a list of values, or a function of
        `Draw`.  The function takes them by name.
        Raises TargetError for an unknown node, an argument that the function does not take, or nothing
        to draw.
        """
        if len(nodes) == 1 and callable(nodes[0]):
            return self.input()(nodes[0])
        to, share = self._known(nodes), weight_of(weight)
        domains = {name: domain_of(name, given) for name, given in arguments.items()}

        def declare(function: F) -> F:
            offered = [*self._settings, *self._adapter.extras]
            made = declared(function, to, domains, offered, {*self._inputs, *self._adapter.faults})
            self._inputs[made.label] = made
            self._choose(made.label, share, lambda draw: [made.external(draw)])
            return function

        return declare

    @overload
    def external(self, function: F, /) -> F: ...
    @overload
    def external(self, /, *, weight: float = 1.0) -> Callable[[F], F]: ...
    def external(self, function: Any = None, /, *, weight: float = 1.0) -> Any:
        """The decorated function of a `Draw` returns an external event, or several as an atomic group.

        For what no input and no fault by one word says.
        """
        share = weight_of(weight)

        def declare(function: F) -> F:
            bind(function, (), "the function of external events", 1)
            label, place = name_of(function), place_of(function)
            self._choose(
                label,
                share,
                lambda draw: self._possible(_externals(function(draw), label, place), place),
            )
            return function

        return declare if function is None else declare(function)

    def fault(self, word: str, *nodes: str, weight: float = 1.0) -> None:
        """A fault that the fuzzer draws, together with what ends it.

        word: `crash` (and restart), `crash_stop`, `cut` (and heal), `cut_one_way`, `duplicate`, `drop`,
        `delay`; for all but actors `refuse`, `pieces`, `fail_before`, `fail_after`, `wrong_status`,
        `slow_body`, `reset_midway`, `stale_dns`, `power_loss`, `torn_write` (and restart) and `pause` (and
        resume); for services and processes also `skew` and `interrupt`; for processes
        `disk_full` and `disk_error`.
        nodes: where it may happen; all nodes if none is named.  A fault of a link goes to one on which an
        ordinary run sends something, in both directions, and one of messages to where messages are; of
        exactly two nodes that are named it takes the first as the sender or client.
        """
        known = self._adapter.faults
        if word not in known:
            meant = OTHER_NAMES.get(str(word).lower().replace("-", "_"), "")
            raise TargetError(
                f"{self._adapter.what} have no fault {word!r}",
                where=user_line(),
                remedy=nearest(meant if meant in known else str(word), known),
            )
        among = self._known(nodes)
        if word in ON_LINKS and len(among) < 2:
            raise TargetError(
                f"the fault {word!r} needs two nodes, and there is {', '.join(among) or 'none'}",
                where=user_line(),
            )
        directed = len(nodes) == 2
        self._choose(word, weight_of(weight), fitting(word, known[word], among, directed))

    def _possible(self, events: Sequence[External], place: str) -> Sequence[External]:
        """These events, which were written there.  Raises TargetError for one that can never happen."""
        adapter = self._adapter
        for event in events:
            why = impossible(event, adapter.what, adapter.names, adapter.faults, self._inputs)
            if why is not None:
                raise TargetError(why[0], where=place, remedy=why[1])
        return events

    def _choose(self, name: str, weight: float, drawn: Drawn) -> None:
        def make(below: Callable[[int], int], names: Sequence[str], i: int) -> Sequence[External]:
            return drawn(Draw(below, names, i))

        self._choices.append(Choice(name, weight, make))

    # ---- what must hold

    @overload
    def invariant(self, function: F, /) -> F: ...
    @overload
    def invariant(
        self, /, *, name: str = "", local: bool = False, premise: Premise | None = None
    ) -> Callable[[F], F]: ...
    def invariant(
        self,
        function: Any = None,
        /,
        *,
        name: str = "",
        local: bool = False,
        premise: Premise | None = None,
    ) -> Any:
        """The decorated function of the view holds in every state; its docstring says so in a sentence.

        It returns None while the property holds, and otherwise a text, or a `Detail`, that says what is
        wrong.
        The nodes that the text names are those of the violation.
        name: the name of the violation, by default the function's.
        local: it looks at one node at a time, never at what several nodes are at one moment.
        premise: a function of the view: is there something to judge?  The invariant is checked only then, and
        `demi fuzz` says so if that was never the case.
        """
        if premise is not None:
            _check_premise(premise)
        return self._judge(function, name, 1, lambda judge: state_invariant(judge, local, premise))

    @overload
    def transition(self, function: F, /) -> F: ...
    @overload
    def transition(self, /, *, name: str = "", restarts: bool = False) -> Callable[[F], F]: ...
    def transition(self, function: Any = None, /, *, name: str = "", restarts: bool = False) -> Any:
        """The decorated function of (before, now) holds of any two consecutive states of a node.

        restarts: a node that comes back after a crash is compared with what it was before the crash.
        """
        return self._judge(function, name, 2, lambda judge: Transition(judge, restarts))

    @overload
    def quiescence(self, function: F, /) -> F: ...
    @overload
    def quiescence(self, /, *, name: str = "") -> Callable[[F], F]: ...
    def quiescence(self, function: Any = None, /, *, name: str = "") -> Any:
        """The decorated function of the view holds whenever no message can arrive and no timer can fire.

        Where a timer is always armed, that moment never comes and the property is never checked.
        """
        return self._judge(function, name, 1, Quiescence)

    @overload
    def eventually(self, function: F, /) -> F: ...
    @overload
    def eventually(
        self, /, *, name: str = "", within: float = 0, events: int = 0
    ) -> Callable[[F], F]: ...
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
        return self._judge(function, name, 1, _obligation(None, within, events))

    def leads_to(
        self, premise: Premise, *, name: str = "", within: float = 0, events: int = 0
    ) -> Callable[[F], F]:
        """Whenever `premise` of the view is true, the decorated function comes to return None, then or later.

        For the rest see `eventually`.
        """
        _check_premise(premise)
        declare = self._judge(None, name, 1, _obligation(premise, within, events))
        self._undecorated.append(premise)

        def decorate(function: F) -> F:
            self._undecorated.remove(premise)
            made: F = declare(function)
            return made

        return decorate

    @overload
    def history(self, function: F, /) -> F: ...
    @overload
    def history(self, /, *, name: str = "") -> Callable[[F], F]: ...
    def history(self, function: Any = None, /, *, name: str = "") -> Any:
        """The decorated function of the clients' operations holds whenever an operation ends.

        The clients note their operations in a `Journal` that they keep as `self.history`.
        """
        return self._judge(function, name, 1, ObservedHistory)

    @overload
    def calls(self, function: F, /) -> F: ...
    @overload
    def calls(self, /, *, name: str = "") -> Callable[[F], F]: ...
    def calls(self, function: Any = None, /, *, name: str = "") -> Any:
        """The decorated function of the calls between services holds whenever something happens to a call.

        As in `return calls("shop POST /buy").answered(200).each(...)`; see `demi.Calls`.  The same calls are
        `view.calls` for the other decorators, such as `quiescence`.
        """
        self._require_calls()
        return self._judge(function, name, 1, CallProperty)

    def _require_calls(self) -> None:
        if "fail_before" not in self._adapter.faults:  # which happens to a request
            raise TargetError(
                f"{self._adapter.what} do not say which request causes which",
                where=user_line(),
                remedy="calls are known between nodes that speak HTTP: demi.services, programs, processes",
            )

    def _judge(
        self, function: Any, name: str, positions: int, kind: Callable[[Property], Invariant]
    ) -> Any:
        def declare(function: F) -> F:
            call = bind(function, self._settings, "the invariant", positions)
            title = name or name_of(function)
            lines = str(getattr(function, "__doc__", None) or "").strip().splitlines()
            doc, place = lines[0] if lines else title.replace("_", " "), place_of(function)

            def under(config: Config) -> Invariant:
                made = kind(Property(title, doc, partial(call, given=config), place))
                if HANG_LIMIT in config and isinstance(made, Obligation):
                    return made.with_assumed_limit(_hang_limit(config[HANG_LIMIT]))
                return made

            self._invariants.append(under)
            return function

        return declare if function is None else declare(function)

    def check(self, *invariants: Invariant) -> None:
        """Add invariants that are objects, such as `demi.Linearizable(demi.Register())`.

        `demi.Serial()` needs no model: what clients note in their journals must be what some order of the
        inputs, one after the other, gives.
        Raises TargetError for what is no invariant.
        """
        for one in invariants:
            if isinstance(one, type) or not callable(getattr(one, "check", None)):
                raise TargetError(
                    f"{one!r} is no invariant"[:200],
                    where=user_line(),
                    remedy="as in check(demi.Linearizable(demi.Register())); functions are decorated",
                )
            if getattr(one, "of_calls", False):
                self._require_calls()
            self._invariants.append(_always(one))

    def abstract(self, function: Callable[[View], object]) -> Callable[[View], object]:
        """The decorated function of the view returns what tells one kind of state from another.

        `demi fuzz` says how many kinds it saw, and whether there were new ones to the end.  By default states
        are alike if numbers and lengths are in the same order among the nodes and all other values are equal.
        """
        bind(function, (), "the function under abstract,", 1)
        self._abstract = function
        return function

    # ---- what invariants see

    @overload
    def observe(self, function: F, /) -> F: ...
    @overload
    def observe(self, *nodes: str) -> Callable[[F], F]: ...
    def observe(self, *nodes: Any) -> Any:
        """What invariants and pictures see of these nodes is what the decorated function returns.

        nodes: all nodes if none is named.  Best is a new immutable value, such as a NamedTuple; a dict that
        the function makes is fine.
        """
        if len(nodes) == 1 and callable(nodes[0]):
            return self.observe()(nodes[0])
        among = self._known(nodes)

        def declare(function: F) -> F:
            self._adapter.observe(among, function)
            return function

        return declare

    # ---- induction

    def states(self, function: F) -> F:
        """The decorated function yields every state that `demi induct` begins from.

        Each is a pair: name of a node -> its fields, and a list of messages in flight as (sender, receiver,
        message).
        """
        bound = bind(function, self._settings, "the function of states")
        self._states = lambda config: _states(function, bound(given=config))
        return function

    def conjecture(self, function: F) -> F:
        """The decorated function of (view, messages) may hold in every state; only `demi induct` asks it.

        messages: those in flight, as (sender, receiver, message).  It returns None while the property holds,
        and otherwise a text that says what is wrong.
        """
        bind(function, (), "the conjecture", 2)
        self._conjectures.append(Conjecture(name_of(function), function))
        return function

    # ---- the target

    @cached_property
    def target(self) -> Target:
        """The frozen form that every engine works on; `dataclasses.replace` adds what is not said here."""
        for premise in self._undecorated:
            raise TargetError(
                f"leads_to({name_of(premise)}) says from when on something is owed, and not what",
                where=place_of(premise),
                remedy="write @target.leads_to(premise) above a function that returns what is owed",
            )
        for items in (self._options.get("prefix", ()), self._options.get("postfix", ())):
            self._possible([one for one in items if isinstance(one, External)], self._place)
        return Target(
            name=self.name,
            doc=self._doc,
            make=self._make,
            invariants=lambda config: [under(config) for under in self._invariants],
            profile=self._profile,
            defaults=self._settings,
            vary=self._options.get("vary", NOTHING),
            allowed=self._options.get("allowed", NOTHING),
            since=self._options.get("since", NOTHING),
            abstract=self._abstract,
            bugs={bug.name: bug for bug in self._options.get("bugs", ())},
            pipeline=self._adapter.pipeline,
            states=self._states,
            conjectures=tuple(self._conjectures),
            real=without_models if self._models else lambda config: None,
            unlisted=("timers", HANG_LIMIT, *self._adapter.unlisted),
        )

    def __demi_target__(self) -> Target:
        return self.target

    def _make(self, config: Config) -> World:
        inputs = {label: one.under(config) for label, one in self._inputs.items()}
        return self._adapter.world(config, inputs)

    def _profile(self, config: Config) -> Profile:
        options = self._options
        return Profile(
            prefix=tuple(options.get("prefix", ())),
            choices=tuple(self._choices),
            items=options.get("items", (1, 5)),
            spacing=options.get("spacing", (0, 5)),
            postfix=tuple(options.get("postfix", ())),
            steps=options.get("steps", 300),
            weights=options.get("weights", NOTHING),
            strategy=options.get("strategy", "mixed"),
            race_timers=self._race_timers and "timers" not in config,
        )

    def _known(self, nodes: Sequence[Any]) -> tuple[str, ...]:
        for name in nodes:
            if name not in self._adapter.names:
                raise TargetError(
                    f"no node {name!r}",
                    where=user_line(),
                    remedy=nearest(str(name), self._adapter.names),
                )
        return tuple(nodes) or tuple(self._adapter.names)


def _obligation(
    premise: Premise | None, within: object, events: object
) -> Callable[[Property], Obligation]:
    """Return what makes an obligation with these limits. Raise TargetError for a bad limit."""
    if isinstance(within, bool) or not isinstance(within, int | float) or not 0 <= within < inf:
        remedy = "give a number of virtual seconds, as in within=30"
        raise TargetError(f"within={within!r}"[:200], where=user_line(), remedy=remedy)
    if isinstance(events, bool) or not isinstance(events, int) or events < 0:
        remedy = "give a whole number of events, as in events=1000"
        raise TargetError(f"events={events!r}"[:200], where=user_line(), remedy=remedy)
    return partial(Obligation, premise=premise, limit_seconds=within, limit_events=events)


def _hang_limit(setting: object) -> float:
    """Return the seconds that the setting `hang_limit` stands for. Raise TargetError if it is no number."""
    with suppress(ValueError):
        if 0 <= (seconds := float(str(setting))) < inf:
            return seconds
    raise TargetError(
        f"{HANG_LIMIT}={setting!r} is no number of seconds"[:200],
        remedy=f"as in --set {HANG_LIMIT}=120; 0 switches the limit off",
    )


def _always(invariant: Invariant) -> Callable[[Config], Invariant]:
    return lambda config: invariant


def _externals(made: Any, label: str, place: str) -> Sequence[External]:
    """What a function of external events returned.  Raises TargetError for anything else."""
    events = [made] if isinstance(made, External) else made
    if not isinstance(events, list | tuple) or not all(isinstance(e, External) for e in events):
        raise TargetError(
            f"{label} returned {made!r}"[:200],
            where=place,
            remedy='return external events, as in [demi.crash("n1"), demi.restart("n1")]',
        )
    return events


def _check_premise(premise: Premise) -> None:
    """Raises TargetError for what is no function of the view."""
    bind(premise, (), "the premise", 1)


def _states(function: Callable[..., Any], found: object) -> Iterator[State]:
    """What a function of states yields.  Raises TargetError where that is no state."""
    for one in found if isinstance(found, Iterable) else (found,):
        match one:
            case (Mapping() as nodes, list() | tuple() as messages) if all(
                isinstance(fields, Mapping) for fields in nodes.values()
            ) and all(isinstance(each, tuple) and len(each) == 3 for each in messages):
                yield State(nodes, messages)
            case _:
                raise TargetError(
                    f"{name_of(function)} gave {one!r}, which is no state"[:200],
                    where=place_of(function),
                    remedy='yield fields of nodes and messages: {"a": {"leads": True}}, [("a", "b", 3)]',
                )
