"""A web application as a target: `demi fuzz app.main:app`.

A service is its own specification, so nothing has to be written: requests come from its
document, several are sent at once, and `demi.Serial` asks the same service what they may be answered.

The application runs on the host `api`, with its threads and its SQLite files; clients are hosts without
programs.  A second world, which is made when it is first needed, gives the serial runs.  Not here:
applications whose databases are servers, which run as processes.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cache, cached_property, partial
from inspect import Parameter, Signature
from pathlib import Path
from random import Random
from typing import Any, Unpack
from weakref import WeakKeyDictionary

from demi.authoring.builder import TargetBuilder
from demi.authoring.inputs import InputCall, bind
from demi.authoring.nodes import services
from demi.authoring.options import TargetOptions
from demi.core.errors import TargetError, user_frame, user_line
from demi.core.events import External, Item, Kind, Program, Wait, number
from demi.core.invariant import Invariant, View, Violation
from demi.core.target import LATE, Config, Profile, Scope, Target
from demi.history.serial import (
    BACK_TO_BACK,
    PLAIN,
    TABLE,
    HttpResult,
    Scenario,
    Serial,
    SerialChecker,
    ServiceRequest,
    ServiceRun,
    program_key,
    refused_since,
)
from demi.importers.http_session import HttpSession
from demi.importers.openapi import read_document
from demi.interpose.asyncio.host import Host
from demi.interpose.asyncio.serving import PORT, serve
from demi.interpose.asyncio.sqlite import appear
from demi.webapp.inprocess.discovery import STEPS_MAX, AppInfo, inspect_app, run_until_quiescent
from demi.webapp.routes import not_tried
from demi.webapp.scenarios import Planner, users_of

SETTINGS = {"login": "", "skip": "", "api": ""}
API = "api"
CLIENTS = ("c1", "c2", "c3")
SCHEDULES_PER_SCENARIO = 4  # of the same requests: runs that follow each other
CLOCK_SHIFT_SECONDS = (
    3.3 * 86_400
)  # seconds between serial runs that are compared for what is generated
LIFE_SECONDS = 60.0
BAD_STATUS = 400
FIRST, AT_ONCE, THEN = "first", "at once", "then"


@dataclass(slots=True)
class _Heard:
    """What the clients of one run asked and were told."""

    talk: HttpSession = field(default_factory=HttpSession)
    rows: list[tuple[str, int, ServiceRequest, HttpResult, str]] = field(default_factory=list)
    moment: int = 0
    looked: int = 0  # the moment at which somebody began to look what there is
    idle: dict[str, list[Any]] = field(
        default_factory=dict
    )  # client -> connections without a request

    def now(self) -> int:
        self.moment += 1
        return self.moment


_runs: WeakKeyDictionary[Any, _Heard] = WeakKeyDictionary()


def _heard(host: Host) -> _Heard:
    found = _runs.get(host.loop)
    if found is None:
        found = _runs[host.loop] = _Heard()
    return found


async def ask(host: Host, part: str, at: int, request: Any) -> None:
    """A client sends a request.  at: its position in that part of the program."""
    heard = _heard(host)
    method, path, headers, body = heard.talk.ask(request)
    shown = f"{method} {path}" + (f" {body.decode('utf-8', 'replace')}" if body else "")
    row = len(heard.rows)
    asked = HttpResult(request["operation"], 0, None, heard.now(), 0, shown)
    heard.rows.append((part, at, request, asked, host.name))
    status, said, data = await _sent(host, heard, method, path, headers, body)
    answer = heard.talk.heard(request, status, said, data, at if part == FIRST else None)
    told = replace(asked, status=status, body=answer, answered=heard.now())
    heard.rows[row] = part, at, request, told, host.name


async def read(host: Host, requests: Any) -> None:
    """A client looks at what there is, at the end."""
    heard = _heard(host)
    heard.looked = heard.now()
    for at, request in enumerate(requests):
        await ask(host, THEN, at, request)


async def hurry(host: Host, requests: Any) -> None:
    """A client sends requests one after the other, each as soon as the last one is answered."""
    for part, at, request in requests:
        await ask(host, part, at, request)


async def _sent(
    host: Host, heard: _Heard, method: str, path: str, headers: Mapping[str, str], body: bytes
) -> tuple[int, dict[str, str], bytes]:
    """On a connection of the client that waits for no answer, else on a new one."""
    headers = {"host": "localhost", "content-length": str(len(body)), **headers}
    lines = [f"{method} {path} HTTP/1.1", *(f"{k}: {v}" for k, v in headers.items()), "", ""]
    text = "\r\n".join(lines).encode() + body
    idle = heard.idle.setdefault(host.name, [])
    while True:
        old = bool(idle)
        line = idle.pop() if old else await asyncio.open_connection(API, PORT)
        reader, writer = line
        try:
            writer.write(text)
            found = await _answer(reader)
        except (asyncio.IncompleteReadError, ConnectionError):
            if not old:
                raise
            idle.clear()  # the service has closed it
        else:
            if found[1].get("connection", "").lower() != "close":
                idle.append(line)
            return found


async def _answer(reader: Any) -> tuple[int, dict[str, str], bytes]:
    first, *lines = (await reader.readuntil(b"\r\n\r\n")).decode("latin1").split("\r\n")[:-2]
    headers: dict[str, str] = {}
    for line in lines:
        name, _, value = line.partition(":")
        name, value = name.lower(), value.strip()
        headers[name] = f"{headers[name]}\n{value}" if name in headers else value
    data = b""
    if "content-length" in headers:
        data = await reader.readexactly(int(headers["content-length"]))
    elif "chunked" in headers.get("transfer-encoding", ""):
        while size := int((await reader.readline()).partition(b";")[0], 16):
            data += await reader.readexactly(size)
            await reader.readline()
        await reader.readline()
    return int(first.split()[1]), headers, data


# ---- programs


def _asks(client: str, part: str, at: int, request: ServiceRequest) -> External:
    said = {name: value for name, value in request.items() if name != "at"}
    args = {"part": part, "at": at, "request": said}
    return External(Kind.INJECT, (client,), "ask", args)


def as_program(plan: Scenario, stops: Sequence[int] = ()) -> Program:
    """The externals of a run.  stops: after so many calls a thread of the service is overtaken."""
    items: list[Item] = [Wait()]
    for at, one in enumerate(plan.first):
        items += [_asks(CLIENTS[0], FIRST, one.get("at", at), one), Wait()]
    for calls in stops:
        items += [External(Kind.INJECT, (API,), "overtake", {"calls": calls}), Wait()]
    items += [_asks(CLIENTS[at], AT_ONCE, at, one) for at, one in enumerate(plan.at_once)]
    requests = [dict(one) for one in plan.then]
    items += [Wait(), External(Kind.INJECT, (CLIENTS[0],), "read", {"requests": requests})]
    return Program(number(items))


def overtake(host: Host, calls: int) -> None:
    """A thread of the service stops after so many calls, and others come first."""
    host.loop.threads.stops.setdefault(host.index, []).append(calls)


PERIOD = 1 << 16  # seeds from one beginning of all pairs to the next
PLAIN_EVERY = 4  # of so many runs of the same requests, one stops no thread at a call


def choose_preemption_points(nth: int, most: int, seed: int) -> list[int]:
    """Behind which calls threads stop in the n-th run of the same requests, which make `most` alone.

    One stop is enough for most races, so each call has its turn before two stops are drawn.
    """
    single, plain = divmod(nth, PLAIN_EVERY)
    single = nth - single - 1
    if not most or not plain:
        return []
    if single < most:
        return Random(seed // PERIOD).sample(range(1, most + 1), most)[single:][:1]
    random = Random(seed)
    return [random.randrange(1, most + 1) for _ in range(2)]


def asked_again(inputs: Sequence[External]) -> tuple[Scenario, list[int]]:
    """What a recorded run asked first, at once and at rest, and behind which calls threads stopped."""
    stops = [one.args["calls"] for one in inputs if one.label == "overtake"]
    asked = sorted(
        (
            (one.args["part"], one.args["at"], one.args["request"])
            for one in inputs
            if one.label == "ask"
        ),
        key=lambda row: row[:2],
    )
    first = [{**request, "at": at} for part, at, request in asked if part == FIRST]
    at_once = [request for part, _, request in asked if part == AT_ONCE]
    then = [request for one in inputs if one.label == "read" for request in one.args["requests"]]
    return Scenario(tuple(first), tuple(at_once), tuple(then)), stops


class ClientAnswers:
    """What invariants see of a client.  answers: the statuses that it was told."""

    def __init__(self, host: Host) -> None:
        heard = _runs.get(host.loop)
        told = [row[3].status for row in heard.rows if row[4] == host.name] if heard else []
        self.answers = tuple(told)
        self._host = host

    def __eq__(self, other: object) -> bool:
        return isinstance(other, ClientAnswers) and self.answers == other.answers

    def __hash__(self) -> int:
        return hash(self.answers)

    def told(self) -> tuple[Scenario, ServiceRun] | None:
        """What was asked in the run and what was answered.

        None before its end, and where what comes first was not over first, as in a run that is minimized.
        """
        heard = _runs.get(self._host.loop)
        if heard is None or not heard.looked:
            return None
        parts: dict[str, list[Any]] = {FIRST: [], AT_ONCE: [], THEN: []}
        for part, at, request, answer, _ in sorted(heard.rows, key=lambda row: row[:2]):
            parts[part].append(({**request, "at": at} if part == FIRST else request, answer))
        program = Scenario(*(tuple(one for one, _ in rows) for rows in parts.values()))
        first, at_once, then = (tuple(answer for _, answer in rows) for rows in parts.values())
        moment = 0
        for one in first:
            if one.sent < moment or not one.answered:
                return None
            moment = one.answered
        if any(one.sent < moment or one.answered > heard.looked for one in at_once):
            return None
        if not all(one.answered for one in at_once):  # it may have been in the middle of something
            return replace(program, then=()), ServiceRun(first, at_once, ())
        return program, ServiceRun(first, at_once, (*then, *_rows(self._host)))


def _rows(host: Host) -> list[HttpResult]:
    tables = host.loop.threads.databases.tables(0)  # of the service, which is the first host
    return [HttpResult(f"{TABLE}{name}", 200, rows) for name, rows in tables.items()]


def _seen(view: View) -> tuple[Scenario, ServiceRun] | None:
    client: Any = view[CLIENTS[0]]
    return client.told() if client else None


def _refused(view: View, recorded: Violation) -> str:
    """See `Profile.refused`."""
    seen = _seen(view)
    return "" if seen is None else refused_since(recorded.detail.rows, seen[1])


# ---- the target


Prepare = Callable[..., None]
"""prepare(module): of the application, after its import and before it serves.  Takes settings by name."""


def _services(
    look: AppInfo, name: str, options: TargetOptions, prepare: InputCall | None = None,
    when: Callable[[], float] = lambda: 0.0,
) -> TargetBuilder:  # fmt: skip
    """The application and its clients.  when: seconds by which the run begins later."""
    settings = {**SETTINGS, **options.get("settings", {})}

    def begin(host: Host) -> None:
        host.skew = when()
        if host.name == API:
            for path in look.databases:
                appear(path)

    async def api(host: Host, **config: Any) -> None:
        if prepare is not None:
            prepare(look.module(host), given=config)
        await serve(host, await look.made(host))
        host.state = look.module(host) if name else look.place

    async def client(host: Host) -> None:
        host.state = host

    named = [Parameter(one, Parameter.KEYWORD_ONLY) for one in ("host", *settings)]
    vars(api)["__signature__"] = Signature(named)
    own: TargetOptions = {
        "steps": STEPS_MAX, "strategy": "random", **options, "settings": settings,
        "weights": {**LATE, **options.get("weights", {})},
    }  # fmt: skip
    return services(
        name or look.place.partition(":")[0], {API: api, **dict.fromkeys(CLIENTS, client)},
        isolate=look.roots, prepare=begin, threads=True, databases=look.databases, clients=CLIENTS,
        life=LIFE_SECONDS, **own,
    )  # fmt: skip


def _declare(builder: TargetBuilder) -> None:
    """What demi itself does to an application and sees of it."""
    builder.input(*CLIENTS, part=[AT_ONCE], at=[0], request=[{}])(ask)
    builder.input(CLIENTS[0], requests=[[]])(read)
    builder.input(CLIENTS[0], requests=[[]])(hurry)
    builder.input(API, calls=[1])(overtake)
    builder.observe(*CLIENTS)(ClientAnswers)


class ApplicationBuilder(TargetBuilder):
    """The target of an application in the making: requests come from its document, and more may be added.

    Where inputs or faults are added, every other run has some of them among its requests.  In these, only the
    other invariants are checked, as no serial run has them.
    """

    def __init__(
        self, look: AppInfo, name: str, options: TargetOptions, prepare: Prepare | None = None
    ) -> None:  # fmt: skip
        settings = [*SETTINGS, *options.get("settings", {})]
        call = bind(prepare, settings, "the function that prepares", 1) if prepare else None
        self._serve = partial(_services, look, name, options, call)
        made = self._serve()
        super().__init__(made.name, made._adapter, made._options)
        self._look = look
        added = [*self._choices]  # faults among the options
        _declare(self)
        self._choices[:] = added
        self._judges: dict[str, Serial] = {}
        self._open: list[_SerialRuns] = []
        self._worlds = 0  # whose end closes those
        self._planner = cache(self._read)

    def check(self, *invariants: Invariant) -> None:
        """Add invariants that are objects, such as `demi.Serial()`.  Raises TargetError for anything else."""
        for one in invariants:
            if getattr(one, "of_application", False):
                self._invariants.append(self._serial)
            else:
                super().check(one)

    def _serial(self, config: Config) -> Serial:
        own = {name: config[name] for name in self._settings}
        key = json.dumps(own, sort_keys=True)
        if key not in self._judges:
            self._open.append(self._runs(own))
            self._judges[key] = Serial(SerialChecker(self._open[-1]), _seen)
        return self._judges[key]

    def _calls(self, config: Config, plan: Scenario) -> int:
        """How many calls a request makes at most, behind which its thread may stop."""
        judge: Any = self._serial(config).judge
        first = tuple({"at": at, **one} for at, one in enumerate(plan.first))
        program = replace(plan, first=first)  # as the run is judged, so that this one is made once
        judge.serial(program, tuple(range(len(plan.at_once))), PLAIN)
        if not self._worlds:
            self._close()
        most: int = judge.run.calls[program_key(program)]
        return most

    def _runs(self, config: Config) -> _SerialRuns:
        def world(when: Callable[[], float]) -> Any:
            builder = self._serve(when)
            _declare(builder)
            return builder.target.make({name: config[name] for name in self._settings})

        return _SerialRuns(world)

    def _read(self, login: str, skip: str, api: str) -> Planner:
        own = {**self._look.document, "servers": ()}  # its paths are those of its routes
        document = read_document(Path(api)) if api else own
        return Planner(document, users=users_of(login), skip=skip)

    def _asks(self, config: Config) -> Planner:
        return self._planner(config["login"], config["skip"], config["api"])

    def _profile(self, config: Config) -> Profile:
        planner, mixed = self._asks(config), bool(self._choices)

        def program(seed: int) -> Program:
            draws, number = divmod(seed, PERIOD)
            plan = planner.plan(number // SCHEDULES_PER_SCENARIO, draws)
            turn = number // (SCHEDULES_PER_SCENARIO * 2 * planner.pairs)
            nth = turn * SCHEDULES_PER_SCENARIO + number % SCHEDULES_PER_SCENARIO
            if mixed:  # the others are not judged by serial runs
                nth //= 2
            return as_program(plan, choose_preemption_points(nth, self._calls(config, plan), seed))

        def whole(seed: int) -> Program | None:
            return None if mixed and seed % 2 else program(seed)

        def beginning(seed: int) -> Sequence[Item]:
            return program(seed).items[:-2]  # without what is read when all is over

        def again(inputs: Sequence[External], seed: int) -> Program:
            """Code that has changed makes other calls: threads stop where they did, then elsewhere."""
            plan, stops = asked_again(inputs)
            return as_program(
                plan,
                choose_preemption_points(seed, self._calls(config, plan), seed) if seed else stops,
            )

        return replace(
            super()._profile(config),
            program=whole,
            beginning=beginning,
            interrupted=API,
            again=None if mixed else again,
            refused=_refused,
        )

    @cached_property
    def target(self) -> Target:
        """The frozen form.  Raises TargetError where the application does not come to serve."""
        plain = super().target
        _check_start(self._look, plain)
        each = SCHEDULES_PER_SCENARIO if self._choices else 2 * SCHEDULES_PER_SCENARIO
        scope = Scope(
            lambda config: [
                *_check_requests_individually(self._runs(config), self._asks(config)),
                *not_tried(self._look.sockets),
            ],
            lambda config, seed, runs: _tried(self._asks(config), runs, each),
            PERIOD,
        )

        def make(config: Config) -> Any:
            world: Any = plain.make(config)
            self._worlds += 1
            world.closes_too.append(self._closed)
            return world

        # what matters are requests, and their order
        files = (self._look.file,)
        return replace(plain, make=make, pipeline="deviations", scope=scope, files=files)

    def _closed(self) -> None:
        self._worlds -= 1
        self._close()

    def _close(self) -> None:
        for runs in self._open:
            runs.close()


class _SerialRuns:
    """Makes serial runs, in a world of its own that each process makes when it first needs it.

    calls: program -> how many calls one of its requests at once made at most, behind which threads may stop.
    """

    def __init__(self, make: Callable[[Callable[[], float]], Any]) -> None:
        self.calls: dict[str, int] = {}
        self._later = 0.0
        self._make = make
        self._world: Any = None

    def __call__(self, program: Scenario, order: tuple[int, ...], how: int) -> ServiceRun:
        seed = max(how, 0)
        self._later = seed * CLOCK_SHIFT_SECONDS
        if self._world is None:
            self._world = self._make(lambda: self._later)
        world = self._world
        world.reset(seed)
        run_until_quiescent(world)
        asked = [(FIRST, one.get("at", at), dict(one)) for at, one in enumerate(program.first)]
        asked += [(AT_ONCE, at, dict(program.at_once[at])) for at in order]
        calls = []
        if how == BACK_TO_BACK:
            self._input("hurry", {"requests": [list(one) for one in asked]})
        else:
            for part, at, request in asked:
                before = world.loop.threads.calls[0]
                self._input("ask", {"part": part, "at": at, "request": request})
                calls.append(world.loop.threads.calls[0] - before)
        self.calls.setdefault(program_key(program), max(calls[len(program.first) :], default=0))
        self._input("read", {"requests": [dict(one) for one in program.then]})
        heard = _runs.get(world.loop)
        rows = {(row[0], row[1]): row[3] for row in heard.rows} if heard else {}
        first = tuple(rows[FIRST, one.get("at", at)] for at, one in enumerate(program.first))
        at_once = tuple(rows.get((AT_ONCE, at)) for at in range(len(program.at_once)))
        then = [rows[THEN, at] for at in range(len(program.then)) if (THEN, at) in rows]
        return ServiceRun(first, at_once, (*then, *_rows(world.hosts[0])))

    def close(self) -> None:
        """Give the world back; the next run makes another."""
        if self._world is not None:
            self._world.close()
            self._world = None

    def _input(self, label: str, args: Any) -> None:
        made = External(Kind.INJECT, (CLIENTS[0],), label, args)
        self._world.step(self._world.offer((made,))[0])
        run_until_quiescent(self._world)


def _check_start(look: AppInfo, target: Target) -> None:
    """Raises TargetError where the application does not come to serve."""
    world: Any = target.make(dict(target.defaults))
    try:
        said = [*world.current.log]
        failure = world.current.failure or run_until_quiescent(world)
        host = world.hosts[0]
        if host is None or host.state is None:
            why = failure.message if failure else next(reversed(said), "its start does not end")
            raise TargetError(
                f"the application does not start: {why}"[:300],
                where=look.place,
                remedy="start it by itself first; it may need a variable, a file or another service",
            )
    finally:
        world.close()


def target_of(look: AppInfo) -> Target:
    """The target of an application that was looked at, which its own serial runs judge.

    Its settings: `login` (NAME:PASSWORD of users that exist), `skip` (a pattern of requests that nobody
    sends), `api` (an OpenAPI document in the place of the application's own).
    Raises TargetError where no request changes anything.
    """
    doc = f"{look.place}, which its own serial runs judge"
    builder = ApplicationBuilder(look, "", {"doc": doc})
    builder.check(Serial())
    return builder.target


def application(
    place: str, *, prepare: Prepare | None = None, **options: Unpack[TargetOptions]
) -> ApplicationBuilder:
    """A target for a web application, to which invariants, inputs and faults can be added.

    place: as a server is told it, `app.main:app` or `app:create_app()`.  Its node is `api`, which listens at
    port 8000; `c1`, `c2` and `c3` are clients, which ask what its document offers.  Invariants see the plain
    data of its module.
    prepare: a function of the module, which each run imports anew, that is called before it serves; it takes
    settings by name.
    A file that imports modules of the application itself does so below this call: those that are there before
    are shared by all runs.
    Raises TargetError for what is no application, and for one whose database is a server.
    """
    look = inspect_app(place) if isinstance(place, str) and place.count(":") == 1 else None
    if look is None:
        raise TargetError(
            f"{place!r} names no web application"[:200],
            where=user_line(),
            remedy='as for your server: demi.application("app.main:app")',
        )
    if look.servers:
        raise TargetError(
            f"{place} keeps its data in a database server",
            where=user_line(),
            remedy=f"demi fuzz {place} runs both; demi.processes makes a target of them",
        )
    frame = user_frame()
    file = str(frame.f_globals.get("__file__") or place) if frame else place
    return ApplicationBuilder(look, Path(file.partition(":")[0]).stem, options, prepare)


def _check_requests_individually(runs: _SerialRuns, planner: Planner) -> list[str]:
    """Requests that fail, or are answered by chance, even where nobody else is there.

    Raises TargetError where all do.
    """
    failed, by_chance = {}, {}
    try:
        for one, programs in planner.alone():
            statuses = []
            for program in programs:
                answer = runs(program, (0,), PLAIN).at_once[0]
                statuses.append(answer.status if answer else 0)
                if 0 < statuses[-1] < BAD_STATUS:
                    break
            again = {_statuses(runs(program, (0,), how)) for how in EQUAL}
            if len(again) > 1:
                by_chance[one.name] = " or ".join(sorted({str(each[-1]) for each in again}))
            elif not 0 < statuses[-1] < BAD_STATUS:
                failed[one.name] = max(set(statuses), key=statuses.count)
    finally:
        runs.close()
    said = ", ".join(f"{name} {statuses}" for name, statuses in by_chance.items())
    said = f"the same requests in the same order get other answers, so nothing is said of: {said}"
    notes = [said[:300]] if by_chance else []
    if len(by_chance) == len(planner.changes):
        remedy = "let its answers depend on the requests alone, not on chance or time"
        raise TargetError(notes[0], remedy=remedy)
    if not failed:
        return notes
    said = ", ".join(f"{name} {status or 'no answer'}" for name, status in failed.items())
    if len(failed) < len(planner.changes):
        why = "fails without any other request, so its races may stay hidden"
        return [
            *notes,
            f"{why}; `demi init fastapi` writes a target with requests of yours: {said}",
        ]
    remedy = "look at what the application answers; --api gives another document"
    if set(failed.values()) <= {401, 403}:
        remedy = "--login NAME:PASSWORD, of a user that may do this"
    raise TargetError(f"no request that changes something succeeds: {said}"[:400], remedy=remedy)


EQUAL = (PLAIN, 1, 2, 3)  # runs that differ in what is drawn and in the date


def _statuses(run: ServiceRun) -> tuple[int, ...]:
    return tuple(one.status if one else 0 for one in (*run.first, *run.at_once))


def _tried(planner: Planner, runs: int, each: int) -> str:
    """What so many runs cover.  each: of these, how many of a pair serial runs judge before the next turn."""
    whole = 2 * planner.pairs * SCHEDULES_PER_SCENARIO
    if runs < whole:
        many = runs // (2 * SCHEDULES_PER_SCENARIO)
        return f"{many} of {planner.pairs} pairs of requests at once; -n {whole} tries each"
    many = len(planner.changes) + len(planner.reads)
    said = (
        f"each two of {many} requests of which one changes something"
        if many > 1
        else "its one request twice"
    )
    return f"{said}, at once, in {runs // whole * each} runs each"
