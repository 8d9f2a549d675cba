"""Targets: a system under test with everything the engines need to know about it; and what has a name.

One frozen object says how to build the world, what the outside may do to it, what must
hold and which defects are known, so that every engine works on every target.

What demi has of one kind by name (strategies, pipelines, ...) is a table of names and places
(`module:attribute`), so that listing it imports nothing, and an entry point of another package is one more
row of the same table.  An own name wins over an entry point of the same name.

A target uses layers 0 and 1 only.  Not here: finding targets by name (`demi/cli`), what a thing of each
kind must do (`demi/conformance.py`).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from importlib import import_module
from types import MappingProxyType
from typing import Any

from demi.core.errors import TargetError, UsageError, line_of, nearest, user_line
from demi.core.events import Drawn, External, Item, Program
from demi.core.invariant import CRASH, Invariant, View, Violation
from demi.core.world import World

Config = Mapping[str, Any]
_EMPTY: Mapping[str, Any] = MappingProxyType({})


HANG_LIMIT = "hang_limit"
"""The setting that gives a time limit, in virtual seconds, to the obligations that state none."""

RUNS = 1000  # of a hunt, where nothing says otherwise
Portrait = Callable[[Any], Any]
"""Of a node that is up: an immutable value in which node names appear as plain strings.

Two nodes whose portraits are equal after a renaming of nodes must behave alike after that renaming: no
order by name, no draw from `ctx.random`, and invariants that do not tell nodes apart."""


@dataclass(frozen=True, slots=True)
class Parts:
    """What of a system may be left out, for the minimizer.

    names: the parts, those that matter least first.  without(gone) -> the configuration less these parts;
    raises TargetError where that is no system.  world(world, config): such a world; it may share with
    `world` what is started anew by each reset, since only one of them is ever in use.
    """

    names: tuple[str, ...]
    without: Callable[[Sequence[str]], Config]
    world: Callable[[World, Config], World]


@dataclass(frozen=True, slots=True)
class Choice:
    """One thing the fuzzer may do.

    make(draw, names, i) gives the externals of the i-th choice; `draw(n)` is a number in 0..n-1 from
    the program's stream.  More than one external = an atomic group (crash with its restart), which
    the fuzzer offers together and the minimizer removes together.  weight: relative frequency.
    """

    name: str
    weight: float
    make: Callable[[Callable[[int], int], Sequence[str], int], Sequence[External]]


def offer(
    choice: Choice, below: Callable[[int], int], names: Sequence[str], number: int
) -> list[External]:
    """What a choice makes; events with arguments keep the draws behind them.

    Raises TargetError where it makes something else than external events.
    """
    draws: list[int] = []

    def noted(bound: int) -> int:
        draws.append(below(bound))
        return draws[-1]

    made: object = choice.make(noted, names, number)
    if not isinstance(made, list | tuple) or not all(isinstance(one, External) for one in made):
        code = getattr(choice.make, "__code__", None)
        raise TargetError(
            f"the choice {choice.name!r} made {made!r}"[:200],
            where=line_of(code.co_filename, code.co_firstlineno) if code else "",
            remedy='return a list of external events, as in [demi.crash("n1"), demi.restart("n1")]',
        )
    behind = Drawn(choice.name, number, tuple(draws))
    return [replace(one, drawn=None if one.args is None else behind, optional=True) for one in made]


def _never_refused(view: View, recorded: Violation) -> str:
    """The usual `Profile.refused`: a name, since profiles are sent to the workers of a cluster."""
    return ""


LATE = {"!overtaken": 0.02}
"""How likely a thread that was overtaken at a call goes on, beside anything else that can happen."""


@dataclass(frozen=True, slots=True)
class Profile:
    """How to fuzz a target: prefix, a drawn middle, postfix.

    items: how many choices are drawn (inclusive range).  spacing: each choice is followed by a wait of a
    drawn number of steps in this inclusive range; (0, 0) offers all together.  steps: the longest run.
    interruptions: the most interruptions of event loops, or places of preemption, in one run.
    interrupted: the only node that has them; "": one that each run draws.
    pauses: the same for pauses of nodes that have a clock each (services and programs with `free` timers).
    weights: relative chance of an event to be picked, by class: the label of a message or input, `!name`
    for a timer, or the word of a fault (`crash`); 1.0 when absent.
    program: gives the whole program of a seed, in the place of all that is drawn; None where it is drawn.
    beginning: gives what stands before all that is drawn for a seed, in the place of `prefix`.
    again: gives the inputs of a recorded run as a program, by a seed, where other orders of them need more
    than the moments at which they came, as requests that are answered before others are sent.
    refused: says after such a run which input the system does not take any more, though it did when the
    violation was recorded; "" for none.
    race_timers: nobody chose the `ordered` timers of these threads or processes, so some runs let timeouts
    overtake messages all the same; what needs that is reported as possible.
    """

    prefix: tuple[Item, ...] = ()
    choices: tuple[Choice, ...] = ()
    items: tuple[int, int] = (0, 0)
    spacing: tuple[int, int] = (0, 0)
    postfix: tuple[Item, ...] = ()
    steps: int = 1000
    weights: Mapping[str, float] = field(default_factory=lambda: _EMPTY)
    strategy: str = "random"
    interruptions: int = 2
    pauses: int = 2
    program: Callable[[int], Program | None] | None = None
    beginning: Callable[[int], Sequence[Item]] | None = None
    again: Callable[[Sequence[External], int], Program] | None = None
    refused: Callable[[View, Violation], str] = _never_refused
    interrupted: str = ""
    race_timers: bool = False

    def __post_init__(self) -> None:
        """Raises TargetError naming the line that made it, where a range is none."""
        for name, given in (("items", self.items), ("spacing", self.spacing)):
            if not _is_range(given):
                raise TargetError(
                    f"{name} of a profile is a range, not {given!r}"[:200],
                    where=user_line(),
                    remedy=f"as in {name}=(1, 5): from 1 to 5",
                )


def _is_range(given: object) -> bool:
    match given:
        case (int(low), int(high)):
            return 0 <= low <= high
    return False


Message = tuple[str, str, Any]
"""Sender, receiver and content of a message in flight."""


@dataclass(frozen=True, slots=True)
class State:
    """A state that no run need reach.  nodes: name -> fields; what is not named is as at the start."""

    nodes: Mapping[str, Mapping[str, Any]]
    messages: Sequence[Message] = ()


@dataclass(frozen=True, slots=True)
class Conjecture:
    """What may hold in every state of the system, messages in flight included; see `dpor/properties.py`.

    look(view, messages): a text that says what is wrong, or None.
    """

    name: str
    look: Callable[[View, Sequence[Message]], str | None]


@dataclass(frozen=True, slots=True)
class Proposal:
    """These inputs, each after the last one has had its effect, should violate that invariant.

    text: what is wrong then.
    """

    invariant: str
    inputs: tuple[External, ...]
    text: str


@dataclass(frozen=True, slots=True)
class Decision:
    """What a decision procedure says of a whole target, without runs.

    proposals: what can go wrong; a run confirms each one, or does not.  Without any, nothing can, under
    the assumptions in `about` (head of a line -> text): how it was decided, and what mattered.
    """

    proposals: tuple[Proposal, ...]
    about: Mapping[str, str]


@dataclass(frozen=True, slots=True)
class Scope:
    """What the hunts of a target try, in words.

    before(config): what there is to know before one begins, a line each; raises TargetError where nothing can
    be tried.  after(config, seed, runs): what so many runs from a seed have tried.  period: where nobody
    chooses a seed, a hunt begins at a multiple of it.
    """

    before: Callable[[Config], Sequence[str]]
    after: Callable[[Config, int, int], str]
    period: int = 1


@dataclass(frozen=True, slots=True)
class Bug:
    """A named, known defect.

    config: settings that switch it on.  finds: fingerprint prefix it is expected to show.
    """

    name: str
    doc: str
    config: Config
    finds: str


@dataclass(frozen=True, slots=True)
class Target:
    """A system under test.

    make(config) -> World; invariants(config); profile(config).  defaults: every setting with its
    default value (JSON scalars or lists).  conditions: names a `Wait` may use, over (view).
    selectors: names a `Nudge` may use, `select(world) -> Event | None` among enabled events.
    version(config): what is under test (a library's release), recorded in traces, "" if nothing.
    portrait(config): for targets whose nodes are interchangeable, else None; see `Portrait`.
    mask: `mask(label, payload) -> payload` by which lenient replay compares messages, or None.
    pipeline: which of the minimizer's pipelines suits it, or a function of the configuration that says so.
    clock: `clock(label, content) -> int | None`, the logical clock (term, ballot, epoch) a message carries.
    parts(config): what may be left out of the system, or None.  simpler(inputs): lists of inputs that say
    less, each input by its id; an input that is missing is left out.
    sooner(config): the configuration that judges a run from its beginning on; None where it does already.
    drawing(config, world, violation): the system where it broke, a few lines of at most 76 cells.
    hash_seed: PYTHONHASHSEED that its program needs, since it depends on hashes; "" when none matters.
    Commands go on under it, and traces record it.
    judged: the names of the invariants that count, None for all; see `judging`.
    abstract(view): what tells kinds of states apart in the count of a hunt, None for the usual; see
    `demi/fuzzer/diagnostics.py`.
    real(config): the configuration with services in the place of their models; None where no model is.
    vary: settings that each run of a hunt draws from these values, unless somebody chose them.
    allowed: setting -> the values that it may have; a range means every number in it, whole or not.
    states(config), conjectures: the domain and the candidates of `demi induct`.
    decide(config, world): a decision procedure, for `demi decide`; None where there is none.
    unlisted: settings (texts) that its world knows as well; a configuration has them only when chosen.
    programs: settings that choose which program runs; what is found in one is no finding of another.
    code: packages under test, for debuggers, where these are installed and not the target's own files.
    files: of the program, where no function of the target is in them.
    machine: the version of the simulated machine that a recorded run needs, 0 for the newest.
    started(config): the same system for a hunt that starts it once for many runs; None where each run starts
    it; see `demi/webapp/multiprocess/backend.py`.
    since: settings that are newer than traces of the target -> the value that stands for how it was before.
    scope: what its hunts try, where that can be said.
    """

    name: str
    doc: str
    make: Callable[[Config], World]
    invariants: Callable[[Config], Sequence[Invariant]]
    profile: Callable[[Config], Profile]
    defaults: Config = field(default_factory=lambda: _EMPTY)
    bugs: Mapping[str, Bug] = field(default_factory=lambda: _EMPTY)
    conditions: Mapping[str, Callable[[View], bool]] = field(default_factory=lambda: _EMPTY)
    selectors: Mapping[str, Callable[[World], Any]] = field(default_factory=lambda: _EMPTY)
    version: Callable[[Config], str] = lambda config: ""
    mask: Callable[[str, Any], Any] | None = None
    pipeline: str | Callable[[Config], str] = "default"
    clock: Callable[[str, Any], int | None] | None = None
    commutes: Callable[[str, Any, str, Any], bool] | None = None
    portrait: Callable[[Config], Portrait | None] = lambda config: None
    parts: Callable[[Config], Parts | None] = lambda config: None
    drawing: Callable[[Config, World, Violation], Sequence[str]] | None = None
    simpler: Callable[[Sequence[External]], Iterable[Sequence[External]]] | None = None
    sooner: Callable[[Config], Config | None] = lambda config: None
    hash_seed: str = ""
    judged: tuple[str, ...] | None = None
    states: Callable[[Config], Iterable[State]] | None = None
    conjectures: Sequence[Conjecture] = ()
    vary: Mapping[str, Sequence[Any]] = field(default_factory=lambda: _EMPTY)
    allowed: Mapping[str, Sequence[Any]] = field(default_factory=lambda: _EMPTY)
    real: Callable[[Config], Config | None] = lambda config: None
    abstract: Callable[[View], object] | None = None
    decide: Callable[[Config, World], Decision] | None = None
    unlisted: tuple[str, ...] = ()
    programs: tuple[str, ...] = ()
    code: tuple[str, ...] = ()
    files: tuple[str, ...] = ()
    machine: int = 0
    started: Callable[[Config], Any] | None = None
    since: Config = field(default_factory=lambda: _EMPTY)
    scope: Scope | None = None

    def pipeline_of(self, config: Config) -> str:
        """The name of the pipeline that suits a configuration."""
        return self.pipeline if isinstance(self.pipeline, str) else self.pipeline(config)


def varied(target: Target, config: Config, chosen: Iterable[str]) -> dict[str, Sequence[Any]]:
    """What a hunt may vary: without the settings that somebody chose, or that are not at their default."""
    return {
        name: values
        for name, values in target.vary.items()
        if name not in set(chosen) and config[name] == target.defaults[name]
    }


MANY = 10**9
"""The end of a range of `allowed` that has none: more is a slip."""


def configure(target: Target, bug: str = "", settings: Config = _EMPTY) -> dict[str, Any]:
    """The full configuration: defaults, then the bug's, then explicit settings; sorted keys.

    bug: a name in `target.bugs`, "" for the target's default, "none" for the defaults without a bug.
    Raises TargetError naming the nearest match for an unknown bug or setting, or a wrong type.
    """
    config = dict(target.defaults)
    defaults = {**dict.fromkeys(target.unlisted, ""), **config}
    if bug and bug != "none":
        known = target.bugs.get(bug) or target.bugs.get(f"{target.name}-{bug}")
        if known is None:
            raise TargetError(
                f"{target.name} has no bug {bug!r}", remedy=nearest(bug, [*target.bugs, "none"])
            )
        config.update(known.config)
    for key, value in settings.items():
        if key not in defaults:
            remedy = nearest(key, defaults)
            raise TargetError(f"{target.name} has no setting {key!r}", remedy=remedy)
        config[key] = _coerced(target.name, key, value, defaults[key])
        _check_allowed(target, key, config[key])
    return {key: config[key] for key in sorted(config)}


def configure_recorded(
    target: Target, recorded: Config, settings: Config = _EMPTY
) -> dict[str, Any]:
    """The full configuration of a recorded run.  settings: instead of the recorded ones.

    A setting that the trace does not name is newer than it, and has its value from before (`Target.since`).
    """
    before = {name: value for name, value in target.since.items() if name not in recorded}
    return configure(target, "", {**before, **recorded, **settings})


def judging(
    target: Target, config: Config, only: Sequence[str] = (), ignored: Sequence[str] = ()
) -> Target:
    """The target with some of its invariants: those in `only`, if any, without those in `ignored`.

    Traces record them, so a replay judges as the run did.  Raises UsageError for an unknown name.
    """
    if not only and not ignored:
        return target
    names = [invariant.name for invariant in target.invariants(config)]
    for name in (*only, *ignored):
        if name == CRASH:
            raise UsageError(
                "a run ends where a node raises, so `crash` can neither be ignored nor be the only one",
                remedy="catch the exception in the node; or look for another violation with --expect",
            )
        if name not in names:
            raise UsageError(
                f"{target.name} has no invariant {name!r}", remedy=nearest(name, names)
            )
    kept = tuple(name for name in names if (not only or name in only) and name not in ignored)
    return replace(target, judged=kept)


def _coerced(target: str, key: str, value: Any, default: Any) -> Any:
    """`value` as the default's type; strings come from the command line."""
    try:
        if isinstance(value, str) and isinstance(default, bool):
            return {"true": True, "false": False, "1": True, "0": False}[value.lower()]
        if isinstance(value, str) and isinstance(default, (int, float)):
            return type(default)(value)
    except (KeyError, ValueError):
        value = repr(value)
    else:
        if type(value) is type(default) or default is None:
            return value
        if isinstance(value, int) and isinstance(default, float):
            return float(value)
    raise TargetError(
        f"setting {key!r} of {target} must be {type(default).__name__}, not {value}",
        remedy=f"the default is {default!r}",
    )


def _check_allowed(target: Target, key: str, value: Any) -> None:
    """Raises TargetError for a value that the target cannot have, before anything runs with it."""
    known = target.allowed.get(key, (value,))
    if isinstance(known, range):
        if not known.start <= value < known.stop:  # so is nan
            most = "" if known.stop >= MANY else f" to {known.stop - 1}"
            raise TargetError(
                f"setting {key!r} of {target.name} cannot be {value}",
                remedy=f"a number from {known.start}{most}",
            )
    elif value not in known:
        raise TargetError(
            f"setting {key!r} of {target.name} cannot be {value!r}",
            remedy=nearest(str(value), map(str, known)),
        )


def as_target(found: object) -> Target | None:
    """The target that an object is, or is a builder of (`__demi_target__`); None for anything else."""
    if isinstance(found, Target):
        return found
    build = None if isinstance(found, type) else getattr(found, "__demi_target__", None)
    made = build() if callable(build) else None
    return made if isinstance(made, Target) else None


def names(own: Mapping[str, object], group: str) -> list[str]:
    """All names of a registry, sorted.  own: name -> the thing or its place.  group: of the entry points."""
    return sorted({*own, *_added(group)})


def find(own: Mapping[str, object], group: str, name: str, kind: str, where: str = "") -> Any:
    """The thing of that name, which a text in `own` names as `module:attribute`.

    kind: the word for an error, where: the option that named it.  Raises UsageError for an unknown name,
    with the nearest one, and for a plug-in that cannot be loaded.
    """
    place = own.get(name) or _added(group).get(name)
    if not isinstance(place, str | None):
        return place
    if not place:
        known = names(own, group)
        raise UsageError(f"unknown {kind} {name!r}", where=where, remedy=nearest(name, known))
    module, _, attribute = place.partition(":")
    try:
        found: Any = import_module(module)
        for part in attribute.split("."):
            found = getattr(found, part)
    except (ImportError, AttributeError) as error:
        if name in own:
            raise
        raise UsageError(
            f"the {kind} {name!r} cannot be loaded: {error}",
            where=f"entry point {group}: {place}",
            remedy="correct or uninstall the package that adds it",
        ) from error
    return found


def _added(group: str) -> dict[str, str]:
    from importlib.metadata import entry_points  # slow to import; most commands name what demi has

    return {point.name: point.value.split(" ")[0] for point in entry_points(group=group)}
