"""Build the target of a replicated system from its servers and a few operations."""

from __future__ import annotations

import json
import os
import re
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from types import ModuleType
from typing import Any, Unpack

from demi.authoring.builder import TargetBuilder
from demi.authoring.faults import SCENARIOS, make_action, make_assumed_power_loss
from demi.authoring.inputs import bind, with_parameters
from demi.authoring.options import TargetOptions, faults_of, require_flags
from demi.authoring.programs import DEFAULT_TIMERS, Command, processes_in
from demi.authoring.workloads import administration, client, side_clients
from demi.authoring.workloads.actions import Action, actions_of, plan_actions, servers_among
from demi.authoring.workloads.invariants import Failover, add_checks
from demi.authoring.workloads.variables import read_named_variables
from demi.core import membership
from demi.core.errors import TargetError, nearest, user_frame, user_line
from demi.core.events import REST, External, Kind
from demi.core.invariant import NEVER_READ, READ_THEN_LOST
from demi.core.locations import WORKLOAD_CLIENT, WORKLOAD_FILE
from demi.core.target import SteadyClients
from demi.faults.kinds import BY_NAME
from demi.history.cycles import LEVELS
from demi.history.workloads.checker import Promises
from demi.history.workloads.checks import CHECKERS
from demi.history.workloads.ledger import LedgerReader
from demi.history.workloads.legacy import NEWEST_VERSION, VERSION, legacy_of
from demi.history.workloads.replicas import REPLICAS_AGREE
from demi.interpose.framing.base import MakeDecoder
from demi.interpose.processes.programs.launch import missing
from demi.interpose.processes.programs.program import Server, split_command, unknown_names

Operation = str | Sequence[str] | Callable[..., object] | None

WORKLOADS = {
    "set": ("add", "read"),
    "register": ("write", "read"),
    "log": ("append", "read"),
    "queue": ("enqueue", "dequeue"),
    "lock": ("acquire", "release"),
    "transactions": ("transact",),
}
"""The operations that make up each kind of workload."""
OPERATIONS = (
    *dict.fromkeys(name for names in WORKLOADS.values() for name in names),
    "remove",
    "connect",
    "setup",
    client.STATE,
)


class _Assumed(float):
    """A default number that can be told from the same number given by the user."""

    __slots__ = ()


DEFAULT_SECONDS = {"period": 1.0, "timeout": 3.0, "recovery": _Assumed(40.0), "startup": 60.0}
_ARGUMENTS = {
    **dict.fromkeys(("add", "remove", "append", "enqueue"), ("value",)),
    **dict.fromkeys(("acquire", "release"), ("owner",)),
    "write": ("key", "value"),
    "transact": ("steps",),
    client.STATE: ("server",),
}
DEFAULT_FAULTS = {"crash": 1.0, "cut": 1.0, "pause": 1.0, "isolate": 1.0, "crash_all": 0.5}
DEFAULT_FAULTS["cut_one_way"] = 0.5  # The only one under which a server lags without noticing.
BLACK_BOX_FAULTS = tuple(DEFAULT_FAULTS)  # The others need intercepted system calls.
DEFAULT_FAULTS |= {"slow_disk": 0.5, "terminate": 0.5}
ACTIONS_WEIGHT = 2.0
"""The weight of all administrative actions together."""
ASSUMED_POWER_LOSS_WEIGHT = 0.5
"""The default faults also have power losses of one server or of all. What needs one is only possible."""
_FUNCTION_IN_FILE = re.compile(r"(\S+\.py):(\w+)")


def replicated(
    name: str,
    servers: Mapping[str, Command],
    *,
    add: Operation = None,
    write: Operation = None,
    append: Operation = None,
    read: Operation = None,
    enqueue: Operation = None,
    dequeue: Operation = None,
    acquire: Operation = None,
    release: Operation = None,
    transact: Operation = None,
    remove: Operation = None,
    connect: Operation = None,
    setup: Operation = None,
    endpoints: Sequence[str] | None = None,
    admin: Mapping[str, Operation | Action] | None = None,
    spares: Sequence[str] = (),
    state: Operation = None,
    background: Mapping[str, Operation] | None = None,
    stale_reads: bool = False,
    failover: float | None = None,
    fresh_reads: bool = False,
    exactly_once: bool = False,
    level: str = "serializable",
    period: float = DEFAULT_SECONDS["period"],
    timeout: float = DEFAULT_SECONDS["timeout"],
    recovery: float = DEFAULT_SECONDS["recovery"],
    startup: float = DEFAULT_SECONDS["startup"],
    framing: Mapping[int, MakeDecoder] | None = None,
    **options: Unpack[TargetOptions],
) -> TargetBuilder:
    """Begin the target of a replicated system, with a ready-made workload, faults and checkers.

    The operations that are given select the workload: `add` and `read` a set, `write` and `read`
    registers, `append` and `read` a log, `enqueue` and `dequeue` a queue, `acquire` and `release` a lock,
    and `transact` list-append transactions. Each is a function, which may be `async`, or a command.
    It takes what it needs by name: `host`, `hosts`, `addresses`, `client`, `key`, `value`, `owner`,
    `steps` and the settings. An exception leaves the outcome unknown, except that `demi.Refused` rules
    out any effect.

    Args:
        servers: The command of each server, as for `demi.processes`.
        remove: Takes a `value` out of a set, to which it must never return.
        connect: Returns the `client` for a `host`. It is called again after any error or timeout.
        setup: Is repeated on the first server until it succeeds, before any other operation.
        endpoints: The servers that get a client, if not all do. The others, such as a coordinator, get
            only faults.
        admin: What an operator does to the cluster, by name. Each is a function or a command, as an operation
            is, or a `demi.Action`. It may also take `server`, the name of the one at `host`. The search
            treats it like a fault. It may fail, but has to succeed once.
        spares: The servers that are not started until an action adds them.
        state: Returns the own state of the server at `host`, such as its position and a digest of its data.
            Once all faults are repaired and the clients rest, all endpoints must come to return the same.
        background: Operations whose results are not checked, by name, which make the servers use more of
            their features. Each may take `server` and a unique `value`. Half of the runs repeat some of them.
        stale_reads: `read` may return an old value, so `write` and `read` are checked only for durability
            and convergence.
        failover: The seconds within which the others serve, while one server has a fault or is isolated.
        fresh_reads: A read of a set or log must have every write that was acknowledged before it.
        exactly_once: A value of a log or queue must not appear twice.
        level: The isolation level of transactions.
        period: The average virtual seconds between two rounds of one client.
        timeout: The seconds after which the outcome of an operation counts as unknown.
        recovery: The seconds after the last repair in which every server must serve every operation
            again, and have every acknowledged write. If it is not given, a run that needs longer is followed
            for five minutes, and passes if it recovers. A value that was read and is now on no server is lost
            without that. A limit below the time that a client can take to try again is raised to that time.
        startup: The seconds in which every operation must succeed once on every server.
        options: As for `demi.processes`. `faults` may also name `isolate`, `crash_all` and
            `power_loss_all`, and faults hit only the servers.
    """
    frame = user_frame()
    file = Path(frame.f_code.co_filename) if frame is not None else Path("target.py")
    operations = {
        **{"add": add, "write": write, "append": append, "read": read, "transact": transact},
        **{"enqueue": enqueue, "dequeue": dequeue, "acquire": acquire, "release": release},
        **{"remove": remove, "connect": connect, "setup": setup, client.STATE: state},
    }
    seconds = {"period": period, "timeout": timeout, "recovery": recovery, "startup": startup}
    promises = Promises(fresh_reads, exactly_once, level, failover, stale_reads)
    return replicated_in(
        file,
        name,
        servers,
        endpoints,
        operations,
        promises,
        seconds,
        framing,
        options,
        admin,
        spares,
        background,
    )


def replicated_in(
    file: Path,
    name: str,
    servers: Mapping[str, Command],
    endpoints: Sequence[str] | None,
    operations: Mapping[str, Operation],
    promises: Promises,
    seconds: Mapping[str, float],
    framing: Mapping[int, MakeDecoder] | None,
    options: TargetOptions,
    admin: Mapping[str, Operation | Action] | None = None,
    spares: Sequence[str] = (),
    background: Mapping[str, Operation] | None = None,
) -> TargetBuilder:
    """Do the work of `replicated` for a target that is defined in `file`."""
    given = {label: how for label, how in operations.items() if how is not None}
    kind, names = _kind_of(given, promises), [*servers]
    _validate(names, promises, seconds)
    spares = servers_among(spares, names, "`spares`")
    served = sorted(_endpoints_among(names, endpoints), key=spares.__contains__)  # for `setup`
    actions = actions_of(
        {} if admin is None else admin,
        [*(one for one in OPERATIONS if one != client.STATE or one in given), *names],
    )
    unchecked = _background_of(background, [*OPERATIONS, *names, *actions])
    action_plans = plan_actions(actions, names, served, spares)
    timeouts = {
        label: seconds["timeout"] if action.timeout is None else action.timeout
        for label, action in actions.items()
    }
    given |= {label: action.run for label, action in actions.items()}
    settings = [*options.get("settings", {})]
    described = {
        label: _describe(
            label,
            how,
            _arguments_of(label, kind, unchecked),
            file,
            settings,
            names,
            "connect" in given,
        )
        for label, how in (given | unchecked).items()
    }
    plan = {"name": name, "kind": kind, "servers": names, "operations": described, **seconds}
    plan["endpoints"] = served
    for label, timeout in timeouts.items():
        _validate_seconds("timeout", timeout)
        described[label]["timeout"] = timeout
    if actions:
        plan |= {client.ADMIN: action_plans, "spares": spares}
    if unchecked:
        plan[client.BACKGROUND] = [*unchecked]
    if has_state := operations.get(client.STATE) is not None:
        plan[client.STATE] = True
    if promises.failover is not None:
        plan["failover"] = promises.failover
    make_client = with_parameters([*settings, VERSION], partial(_make_client, plan, file.parent))
    nodes = {**servers, WORKLOAD_CLIENT: make_client}
    options = {
        **options,
        "settings": {**options.get("settings", {}), VERSION: NEWEST_VERSION},
        "since": {**options.get("since", {}), VERSION: 1},
    }
    checker = CHECKERS[kind]
    reader = LedgerReader(partial(checker, served, promises))
    assumed = (
        ("nothing_lost", "available", REPLICAS_AGREE)
        if isinstance(seconds["recovery"], _Assumed)
        else ()
    )
    # A lock is the one workload that may forget everything.
    guards = (checker.invariant, "nothing_lost", "available") if kind != "lock" else ()
    target = with_steady_client(
        file.parent,
        name,
        nodes,
        names,
        served,
        framing,
        options,
        assumed_limits=assumed,
        # A queue may hide a value until the lease of a lost consumer has expired.
        final_keys=(READ_THEN_LOST,) if kind == "queue" else (READ_THEN_LOST, NEVER_READ),
        data_checks=guards,
        set_up_again=_make_client_order(client.SET_UP_AGAIN) if "setup" in given else None,
        actions=tuple(actions),
        spares=tuple(spares),
        background=tuple(unchecked),
        least_fault_seconds=_least_fault_seconds(promises.failover, seconds),
    )
    for label, timeout in timeouts.items():
        generate = make_action(label, action_plans[label]["on"], timeout)
        target.external(weight=ACTIONS_WEIGHT / len(actions))(generate)
    optional = [label for label in given if label in (*actions, "remove")]
    add_checks(
        target,
        reader,
        checker.invariant,
        seconds,
        optional=optional,
        # A run that misses an assumed limit is followed beyond it anyway.
        retry_seconds=0.0 if assumed else _retry_seconds(kind, seconds),
        has_state=has_state,
        lacks_state=len(served) > 1 and not has_state,
    )
    if unchecked:
        target.input(WORKLOAD_CLIENT, weight=0, name=[*unchecked])(demi_background)
    if promises.failover is not None:
        target.check(Failover(reader.read, names, promises.failover))
    return target


def _retry_seconds(kind: str, seconds: Mapping[str, float]) -> float:
    """Return the time that a client can take after a repair until it tries each operation again.

    A call that began before the repair may first have to time out.
    The client then pauses for up to two periods after each round of operations.
    """
    rounds = client.DRAIN_ROUNDS if kind == "queue" else 1
    return seconds["timeout"] + 2 * rounds * seconds["period"]


def _least_fault_seconds(failover: float | None, seconds: Mapping[str, float]) -> float:
    """Return for how long a fault must last to show a late failover.

    That takes two failed calls of one operation, and each may come a round of timeouts late.
    """
    return 0.0 if failover is None else failover + 4 * seconds["timeout"] + 3 * seconds["period"]


def with_steady_client(
    folder: Path,
    name: str,
    nodes: Mapping[str, Command],
    names: Sequence[str],
    served: Sequence[str],
    framing: Mapping[int, MakeDecoder] | None,
    options: TargetOptions,
    **facts: Any,
) -> TargetBuilder:
    """Begin a target whose `nodes` include a client that logs its operations as `client.py` does.

    Faults hit the servers in `names`, and the client works with those in `served`. `facts` are
    further fields of `SteadyClients`.
    """
    faults = faults_of(options.get("faults", DEFAULT_FAULTS))
    adds_power_losses = "faults" not in options
    if adds_power_losses and missing()[0]:  # The servers will be black boxes.
        adds_power_losses = False
        faults = faults_of({name: DEFAULT_FAULTS[name] for name in BLACK_BOX_FAULTS})
    # Episodes suit any number of servers here, since the client keeps the system busy.
    options = {"strategy": "episodes", **options, "faults": ()}
    clients = replace(
        _rests_of(served),
        servers=tuple(names),
        endpoints=tuple(served),
        **{"final_keys": (READ_THEN_LOST,), **facts},
    )
    target = processes_in(
        folder, name, nodes, framing, DEFAULT_TIMERS, options, steady_clients=clients
    )
    target.input(WORKLOAD_CLIENT, weight=0, order=[client.FEWER_WRITES])(demi_rest)
    for word, (places, weight) in faults.items():
        among = [*(places or names)]
        if word in SCENARIOS:
            target.external(weight=weight)(SCENARIOS[word](among, names))
        elif len(among) > 1 or word not in BY_NAME or BY_NAME[word].event != Kind.CUT:
            target.fault(word, *among, weight=weight)
    if adds_power_losses:
        target.external(weight=ASSUMED_POWER_LOSS_WEIGHT)(make_assumed_power_loss(names))
    return target


def _background_of(background: object, taken: Sequence[str]) -> dict[str, Operation]:
    """Return the background operations by name. Raise TargetError if a name is invalid or `taken`."""
    if background is None:
        return {}
    if not isinstance(background, Mapping):
        remedy = 'give each operation a name, as in background={"lease": lease}'
        raise TargetError(f"background={background!r}"[:200], where=user_line(), remedy=remedy)
    for name in background:
        if not (isinstance(name, str) and name.isidentifier() and name.isascii()) or name in (
            *taken,
            client.RESTS,
            client.WORKS,
        ):
            remedy = (
                "use letters, digits and underscores, and no name of a server, operation or action"
            )
            raise TargetError(
                f"a background operation cannot be called {name!r}",
                where=user_line(),
                remedy=remedy,
            )
    return {**background}


def demi_background(name: str) -> str:
    """Start a background operation. The function's name is the label `BACKGROUND`."""
    return f"{client.BACKGROUND} {name}"


def _arguments_of(label: str, kind: str, background: Collection[str]) -> tuple[str, ...]:
    """Return what an operation or an action may take, beside what all of them may."""
    if label in background:
        return "server", "value"
    if label == "read" and kind in ("register", "keys"):
        return ("key",)
    return _ARGUMENTS.get(label, () if label in OPERATIONS else ("server",))


def _kind_of(given: Mapping[str, Operation], promises: Promises) -> str:
    names = given.keys() - {"connect", "setup", client.STATE}
    if promises.stale_reads:
        if names != {"write", "read"} or promises.fresh_reads:
            remedy = "it is for write and read; a set or log allows stale reads unless it has fresh_reads"
            raise TargetError(
                "stale_reads does not fit this workload", where=user_line(), remedy=remedy
            )
        return "keys"
    for kind, needed in WORKLOADS.items():
        if names == set(needed) or (kind == "set" and names == {*needed, "remove"}):
            return kind
    known = "; ".join(f"{' and '.join(needed)} ({kind})" for kind, needed in WORKLOADS.items())
    raise TargetError(
        f"no workload has the operations {', '.join(sorted(names))}"
        if names
        else "the workload has no operations",
        where=user_line(),
        remedy=f"give one of these: {known}. A set may also have remove",
    )


def _validate(servers: Sequence[str], promises: Promises, seconds: Mapping[str, float]) -> None:
    if not servers or WORKLOAD_CLIENT in servers:
        raise TargetError(
            f"a workload needs servers, and none of them may be called {WORKLOAD_CLIENT!r}",
            where=user_line(),
            remedy='as in {"n1": "./server {n2}", "n2": "./server {n1}"}; demi adds the client',
        )
    require_flags(fresh_reads=promises.fresh_reads, exactly_once=promises.exactly_once)
    if str(promises.level) not in LEVELS:
        what = f"unknown isolation level {promises.level!r}"
        raise TargetError(what, where=user_line(), remedy=nearest(str(promises.level), LEVELS))
    for name, value in seconds.items():
        _validate_seconds(name, value)
    if promises.failover is not None:
        _validate_seconds("failover", promises.failover)
        if len(servers) < 2:
            remedy = "add servers, or leave out `failover`"
            raise TargetError("a single server has no failover", where=user_line(), remedy=remedy)


def _validate_seconds(name: str, value: object) -> None:
    if isinstance(value, bool) or not isinstance(value, int | float) or not 0 < value < 1e9:
        remedy = f"give a positive number of virtual seconds, as in {name}=2"
        raise TargetError(f"{name}={value!r}"[:200], where=user_line(), remedy=remedy)


def _endpoints_among(servers: Sequence[str], endpoints: Sequence[str] | None) -> list[str]:
    if endpoints is None:
        return [*servers]
    is_list = isinstance(endpoints, list | tuple)
    if not (is_list and endpoints and all(name in servers for name in endpoints)):
        remedy = f"give a list of some of the servers {', '.join(servers)}"
        raise TargetError(f"endpoints={endpoints!r}"[:200], where=user_line(), remedy=remedy)
    return [*dict.fromkeys(endpoints)]


def demi_rest(order: str) -> str:
    """Tell the clients which operations to leave out. The function's name is the label `REST`."""
    return order


def _make_client_order(order: str) -> External:
    return External(Kind.INJECT, (WORKLOAD_CLIENT,), REST, {"order": order})


def _rests_of(servers: Sequence[str]) -> SteadyClients:
    rests = [
        (_make_client_order(f"{name} {client.RESTS}"), _make_client_order(f"{name} {client.WORKS}"))
        for name in servers
    ]
    return SteadyClients(tuple(rests), _make_client_order(client.FEWER_WRITES))


def _describe(
    label: str,
    how: Operation,
    arguments: Sequence[str],
    file: Path,
    settings: Sequence[str],
    servers: Sequence[str],
    has_connect: bool,
) -> dict[str, object]:
    """Check an operation, and return how the client finds it."""
    offered = ["host", "hosts", "addresses", *arguments, *settings]
    if callable(how):
        takes_client = has_connect and label != "connect"
        bind(how, [*offered, "client"] if takes_client else offered, "the operation")
        code, function = getattr(how, "__code__", None), getattr(how, "__name__", "")
        if code is not None and getattr(how, "__globals__", {}).get(function) is how:
            return {"file": _path_from(file.parent, Path(code.co_filename)), "function": function}
        return {"file": file.name, "function": ""}
    if isinstance(how, str) and (found := _FUNCTION_IN_FILE.fullmatch(how)):
        path, function = found.groups()
        if not (file.parent / path).is_file():
            remedy = "give its path relative to the target's file"
            raise TargetError(f"{label}: there is no file {path}", where=user_line(), remedy=remedy)
        return {"file": path, "function": function}
    words = split_command(how) if isinstance(how, str | list | tuple) else []
    if not words or label == "connect":
        raise TargetError(
            f"the operation {label} is {how!r}"[:200],
            where=user_line(),
            remedy="give a function" if label == "connect" else "give a function, or a command",
        )
    for wrong in unknown_names(words, [*offered, *servers]):
        raise TargetError(
            f"the command of {label} has the unknown placeholder {{{wrong}}}",
            where=user_line(),
            remedy=nearest(wrong, [*offered, *servers]),
        )
    return {"command": words}


def _path_from(folder: Path, file: Path) -> str:
    """Return the path by which the client opens a file. One in the target's folder is copied for it."""
    file, folder = file.resolve(), folder.resolve()
    return str(file.relative_to(folder) if file.is_relative_to(folder) else file)


def _make_client(plan: Mapping[str, Any], folder: Path, /, **settings: object) -> Server:
    if (version := settings.pop(VERSION)) != 1:
        plan = {**plan, "version": version}
    described = plan["operations"].values()
    words = [word for how in described for word in how.get("command") or [how["file"]]]
    # The client ignores these arguments. Files that a command names are copied into its node's folder.
    files = [
        word for word in dict.fromkeys(words) if "{" not in word and os.path.isfile(folder / word)
    ]
    modules: dict[str, ModuleType] = {}
    if client.ADMIN in plan:
        modules |= {client.ADMIN_MODULE: administration, "demi_membership": membership}
    if client.BACKGROUND in plan or client.STATE in plan:
        modules[client.SIDE_MODULE] = side_clients
    sources = {
        f"{name}.py": Path(str(module.__file__)).read_bytes() for name, module in modules.items()
    }
    imported = {folder / how["file"] for how in described if "file" in how}
    withholds_variables = legacy_of(plan.get("version", 1)).withholds_variables
    return Server(
        ["python3", WORKLOAD_FILE, *(f"{{{server}}}" for server in plan["servers"]), *files],
        environment={} if withholds_variables else read_named_variables(imported),
        files={  # As bytes, since a text would have the names of nodes replaced.
            WORKLOAD_FILE: Path(client.__file__).read_bytes(),
            **sources,
            client.PLAN_FILE: json.dumps({**plan, "settings": settings}).encode(),
        },
    )
