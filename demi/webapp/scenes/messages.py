"""Define what the test process, its forks and the scheduler send each other, and the channel for it."""

from __future__ import annotations

import _socket
import array
import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any, NamedTuple
from urllib.parse import unquote

import msgspec
from msgspec import Struct, field

from demi.core.errors import UsageError, nearest
from demi.core.identity import Identity
from demi.core.invariant import Behaviour, Severity
from demi.core.shards import Shard
from demi.databases.model import Login, SceneError, Snapshot
from demi.racing.checker import columns_of
from demi.racing.faults import EffectKind
from demi.webapp.outside.stub import StubRule

TARGET_NAME = "pytest-races"
"""The target that the traces of races name."""
FUNCTION = "CALL"
"""The method of a `Request` that calls a Python function instead of an HTTP handler."""
TASK = "TASK"
COMMAND = "COMMAND"
"""The methods of a `Request` that runs a background task or a management command."""
LOGIN = "LOGIN"
"""The method of a `Request` that opens a session of Django for the user whose key is its path.

It takes over the data of the session in its cookies, if it has one.
"""
SIGN = "SIGN"
"""The method of a `Request` that signs the token in its path again, with the claims in its body."""
RETURNED = 200
"""The status of a function or task that returns. One that raises gets 500, like a handler."""
FIRST_REFUSAL_STATUS = 400
FIRST_ERROR_STATUS = 500
FAULTS, TASKS, CLIENTS = OPTIONAL_CHECKS = "faults", "tasks", "clients"
"""What `--demi-races-without` can leave out."""
RECORDER_VERSION = 2
"""The version of what counts as a request of a test, by which a trace numbers its requests."""
DEFAULT_RUNS = 24
DEFAULT_EXHAUSTIVE_RUNS = 400
IDEMPOTENCY_KEY = "idempotency key"
"""The field of an outgoing message that a provider would carry out only once."""
SKIPPED = "--skip leaves it out"
REPLAY_VARIABLE = "DEMI_RACES_REPLAY"
"""Tells a test process the descriptor of its channel to `demi replay`, and which scenes to take."""


class StaleWorkerError(SceneError):
    """A worker that has served a request before no longer behaves like a new one.

    `cached_tables` are the tables that it no longer reads, if that may be the whole difference.
    """

    def __init__(self, cached_tables: frozenset[str] = frozenset()) -> None:
        super().__init__("a reused worker has kept state from an earlier request")
        self.cached_tables = cached_tables


class Request(Struct):
    """A request of a test, in a form that can be sent again."""

    operation: str
    """The method and the route, such as `POST /items/{id}`."""
    method: str
    path: str = ""
    query: str = ""
    headers: list[tuple[str, str]] = []
    body: bytes = b""
    environ: dict[str, str] = {}
    """The WSGI variables that are not headers."""
    forced_user: tuple[str, str] | None = None
    """The model and primary key of a user that Django REST framework's client authenticates by force."""
    function: int = 0
    """Which of the scene's functions is called, if the method is `FUNCTION`."""
    protocol: str = ""
    """GraphQL or JSON-RPC, whose responses report failures in their body."""

    @property
    def is_task(self) -> bool:
        """Whether this runs a background task or a management command."""
        return self.method in (TASK, COMMAND)

    @property
    def is_http(self) -> bool:
        """Whether this is a request of a test client."""
        return not self.is_task and self.method not in (FUNCTION, LOGIN, SIGN)

    def matches(self, pattern: str) -> bool:
        """Return whether a pattern of `--skip` matches this request's operation or its real path."""
        target = f"{self.path}?{self.query}" if self.query else self.path
        paths = self.path, unquote(self.path), target
        names = self.operation, *(f"{self.method} {path}" for path in paths)
        return bool(pattern) and any(re.search(pattern, name, re.IGNORECASE) for name in names)

    def header(self, name: str) -> str:
        """Return the value of a header, or ""."""
        return next((value for other, value in self.headers if other == name), "")


class Answer(NamedTuple):
    """What an application returns for a request."""

    status: int
    body: Any = None
    """JSON data. Other bodies are not compared."""
    location: str = ""
    cookies: Sequence[str] = ()
    """The values of the Set-Cookie headers."""


class Observation(Struct):
    """What a request did when its test sent it. `number` counts the requests of that test from 1."""

    test: str
    number: int
    request: Request
    status: int = 0
    reads: set[str] = set()
    writes: set[tuple[str, str]] = set()
    """The verb and the table of each writing statement."""
    databases: list[str] = []
    atomic_requests: bool | None = None
    """Whether Django's setting of that name is on in the test; None for other frameworks."""
    sends: set[str] = set()
    """The jobs that it enqueued, and the hosts to which it sent changes."""
    answer: bytes = b""
    """The body of its response as JSON, unless that is long. Later requests may take ids from it."""
    location: str = ""
    user: tuple[str, str, str] | None = None
    """The table, the key column and the key of the user whom Django has authenticated."""
    is_redelivered: bool = False
    """It is a task that asks for late acknowledgement."""

    @property
    def written_tables(self) -> set[str]:
        """The names of the tables that the request wrote."""
        return {table for _, table in self.writes}

    @property
    def is_successful_write(self) -> bool:
        """Whether the request sent a writing statement and was not refused."""
        return bool(self.writes) and 0 < self.status < FIRST_REFUSAL_STATUS

    @property
    def is_refused_write(self) -> bool:
        """Whether the request was refused, but has sent a writing statement, as for a count of misses."""
        return bool(self.writes) and FIRST_REFUSAL_STATUS <= self.status < FIRST_ERROR_STATUS

    @property
    def has_effects(self) -> bool:
        """Whether the request wrote or sent something, and was not refused."""
        return bool(self.writes or self.sends) and 0 < self.status < FIRST_REFUSAL_STATUS


class RaceOptions(Struct):
    """The user's choices for a session."""

    root: str = "."
    runs: int = DEFAULT_RUNS
    """The most concurrent runs for one scene."""
    exhaustive: bool = False
    allowed_hosts: list[str] = []
    manage_py: str = ""
    """The script that runs the tests, if that is not pytest."""
    spool: str = ""
    """The folder into which each race is written as soon as it is found; see `spool.py`."""
    without: list[str] = []
    """Those of `OPTIONAL_CHECKS` that are left out."""
    since: str = ""
    """The git reference since which a request's code must have changed for it to be raced."""
    skip: str = ""
    """A regular expression for the requests that are never sent again."""
    django_settings: str = ""
    """The module that the runner's `--settings` or `--ds` names."""
    max_time: float = 0.0
    """The seconds that racing may add to the tests, or 0 for no limit."""
    seconds_spent: float = 0.0
    """What earlier runners of the same command have used of them."""
    shard: Shard = Shard()
    writes_baseline: bool = False
    """All findings will become known, so none of them fails the command."""
    prefix: str = "--demi-races-"
    """What the names of these options begin with in the command that the user has typed."""

    @classmethod
    def from_arguments(cls, root: str, given: Mapping[str, Any]) -> RaceOptions:
        """Make options of the parsed `--demi-races-*` arguments. Raises UsageError."""
        runs = given.get("demi_races_runs")
        exhaustive = bool(given.get("demi_races_exhaustive"))
        if runs is not None and runs < 1:
            raise UsageError("--demi-races-runs must be at least 1")
        without = ",".join(given.get("demi_races_without") or ()).replace(",", " ").split()
        for name in without:
            if name not in OPTIONAL_CHECKS:
                problem = f"--demi-races-without does not know {name!r}"
                raise UsageError(problem, remedy=nearest(name, OPTIONAL_CHECKS))
        default = DEFAULT_EXHAUSTIVE_RUNS if exhaustive else DEFAULT_RUNS
        hosts = given.get("demi_races_host") or []
        since = given.get("demi_races_since") or ""
        skip = given.get("demi_races_skip") or ""
        check_skip_pattern(skip)
        options = cls(
            root, runs or default, exhaustive, hosts, without=without, since=since, skip=skip
        )
        options.django_settings = str(given.get("ds") or given.get("settings") or "")
        options.writes_baseline = bool(given.get("demi_races_baseline"))
        options.shard = Shard.parse(given.get("demi_races_shard") or "")
        return options


def check_skip_pattern(pattern: str) -> None:
    """Raise UsageError if the value of `--skip` is no regular expression."""
    try:
        re.compile(pattern)
    except re.error as error:
        raise UsageError(
            f"not a regular expression: {error}",
            where="--skip",
            remedy="write it as in --skip 'POST /(payments|uploads)'",
        ) from None


class Race(Struct):
    """One finding, with its trace as JSON lines.

    It has no trace if another race, at the same line and in the same columns, has been confirmed.
    """

    fingerprint: str
    severity: str
    test: str
    trace: bytes
    behaviour: Behaviour | None = None
    commands: list[str] = []
    """The shell commands that send its requests. A trace holds nothing of a request's content."""

    @property
    def identity(self) -> Identity:
        """What tells it from other findings."""
        tables = self.behaviour.tables if self.behaviour else ()
        return Identity(self.fingerprint, Severity(self.severity), self.behaviour, tables=tables)

    @property
    def operations(self) -> tuple[str, ...]:
        """The operations that race."""
        return self.behaviour.operations if self.behaviour else ()

    def covers(self, other: Race) -> bool:
        """Return whether another race adds nothing to this one."""
        if (other.trace and not self.trace) or self.operations != other.operations:
            return False
        return self.severity == other.severity and self.identity.covers(other.identity)

    def has_damage_of(self, other: Race) -> bool:
        """Return whether a race of any operations is as severe, for the same clients, in no further data."""
        mine = self.behaviour
        theirs = other.behaviour
        if mine is None or theirs is None or self.severity != other.severity:
            return False
        return (
            mine.client == theirs.client
            and {*mine.tables} >= {*theirs.tables}
            and columns_of(mine) >= columns_of(theirs)
        )


class Skip(Struct, frozen=True, order=True):
    """Something that was not raced, or not raced completely."""

    reason: str
    operation: str
    is_partial: bool = False
    """It concerns part of a search, so it matters even if the operation was raced."""
    is_failure: bool = False
    """demi itself or one of its processes failed, so the session is inconclusive."""


# ---- between the test process and the scheduler


class SceneOffer(Struct, tag=True):
    """The message that asks the scheduler to race a captured request. It comes with the descriptor of the
    channel to the forked test process.
    """

    observed: Observation
    snapshots: list[Snapshot]
    neighbours: list[Observation]
    """The other requests of the same test."""
    imported: list[str]
    """The modules that the request imported, which the fork imports once instead of in every run."""
    is_other_body: bool = False
    """An earlier scene wrote in the same way with other fields, so only that pair is new."""
    problem: str = ""
    """Why a database could not be read. Only a replay is offered such a scene."""


class SceneReport(Struct, tag=True):
    """The counts, races and skipped requests of one scene, or the sum of many."""

    requests: int = 0
    database_requests: int = 0
    """The requests that sent a statement to a supported database."""
    writing: set[str] = set()
    """The operations that were seen to write successfully."""
    raced: set[str] = set()
    """The operations of which a concurrent run was finished and judged."""
    pair_names: set[tuple[str, str]] = set()
    pairs: int = 0
    """The number of searched pairs, which counts the same operations again in another state."""
    unconfirmed: set[str] = set()
    """The fingerprints of failures that were seen, but did not repeat."""
    runs: int = 0
    faults: int = 0
    """The number of runs with a fault."""
    faulted: set[str] = set()
    """The operations that got one."""
    unchanged: set[str] = set()
    """The operations that were left out because they run no changed code."""
    why_all_changed: str = ""
    """Why `--since` has selected every request, if it has."""
    elsewhere: set[str] = set()
    """The operations that belong to other shards."""
    seconds: float = 0.0
    """The time that racing has taken."""
    is_out_of_time: bool = False
    races: list[Race] = []
    skips: set[Skip] = set()
    skip_pattern: str = ""
    """The value of `--skip`."""
    skip_matches: int = 0
    """The number of requests that it has matched."""
    tests: int = 0
    """The number of tests that a Python runner has begun."""
    errors: set[str] = set()
    """What has kept a runner from some of its tests, such as a module that it cannot import."""

    def add(self, other: SceneReport) -> None:
        """Add another report, keeping the first of equal races unless a later one shows more."""
        for race in other.races:
            if not any(known.covers(race) for known in self.races):
                self.races = [*(known for known in self.races if not race.covers(known)), race]
        self.requests += other.requests
        self.database_requests += other.database_requests
        self.writing |= other.writing
        self.raced |= other.raced
        self.pair_names |= other.pair_names
        self.unconfirmed |= other.unconfirmed
        self.skips |= other.skips
        self.pairs += other.pairs
        self.runs += other.runs
        self.seconds += other.seconds
        self.tests += other.tests
        self.errors |= other.errors
        self.faults += other.faults
        self.faulted |= other.faulted
        self.unchanged |= other.unchanged
        self.why_all_changed = self.why_all_changed or other.why_all_changed
        self.elsewhere |= other.elsewhere
        self.is_out_of_time |= other.is_out_of_time
        self.skip_pattern = self.skip_pattern or other.skip_pattern
        self.skip_matches += other.skip_matches


# ---- between the scheduler and the scene's fork


class PrepareScene(Struct, tag=True):
    """The message that tells the forked test process where the database copies are. The fork confines
    itself to them before it starts any worker.
    """

    sqlite_paths: dict[str, str]
    ports: dict[str, int]
    """The loopback port of the proxy for each database server, by `Address.key`."""
    folder: str
    """The folder of the SQLite copies."""
    imported: list[str]
    stub_rules: list[StubRule]
    logins: dict[str, Login] = {}
    """The accounts that have rights only on a copy, by `Address.key`."""


class StartWorker(Struct, tag=True):
    """Start a request.

    Sent to the scene's fork, it comes with the channel of a new worker and, for `break_at`, a debugger's
    terminal. Sent to a worker that has responded, it makes that worker serve another request.
    """

    request: Request
    seed: str
    keeps_worker: bool = False
    """After its response, the worker waits for another request instead of being killed."""
    break_at: int = 0
    """The number of the `DatabaseCall` before which a debugger opens, or 0."""
    debugger_commands: list[str] | None = None
    reports_effects: bool = False
    """Each `OutsideEffect` waits for `Proceed`, and no job is run on the spot."""


class StopWorker(Struct, tag=True):
    """Kill a worker. The fork repeats this message once the process is gone."""

    pid: int


class WorkerStarted(Struct, tag=True):
    """The fork's answer to `StartWorker`."""

    pid: int


# ---- between the scheduler and a worker


class DatabaseCall(Struct, tag=True):
    """Where the application is about to call its database driver."""

    number: int = 0
    frames: list[str] = []
    """The innermost frames of the application as `file:line function`, the innermost first."""
    process_lock: str = ""
    """The name of an in-process lock that is held during the call."""
    asks_row_lock: bool = False
    """The application asked for FOR UPDATE, whether or not its database supports that."""
    has_slept: bool = False


class SqliteStatement(Struct, tag=True):
    """A statement that waits for `Proceed`."""

    database: str
    sql: str


class OutsideEffect(Struct, tag=True):
    """An outgoing call, a mail or a job that waits for `Proceed`."""

    kind: EffectKind
    name: str
    frames: list[str]
    key: str = ""
    """Its idempotency key."""
    task: str = ""
    """For a job that a worker can run, the operation of its task."""
    arguments: bytes = b""
    condition: str = ""
    """What must hold for a job to start at once."""
    call: int = 0
    """Its number among the `DatabaseCall`s, at which a debugger can open."""


class Proceed(Struct, tag=True):
    """Lets an SQLite statement or an effect happen."""

    may_wait: bool = True
    """If not, a locked database fails the statement."""
    loses_response: bool = False


class SqliteOutcome(Struct, tag=True):
    """Tells whether an SQLite statement found the database locked, and left a transaction open."""

    is_busy: bool
    in_transaction: bool


class Response(Struct, tag=True):
    """How a request ended."""

    status: int
    body: Any = None
    error: str = ""
    """The type and message of the exception that the application raised."""
    error_frames: list[str] = []
    effects: dict[str, list[Any]] = field(default_factory=dict)
    """What the request sent to the outside, by kind."""
    is_worker_idle: bool = False
    """The worker has closed its SQLite connections, and waits for another request."""
    effect_count: int = 0
    """How many calls, mails and jobs it has sent, including those that `effects` leaves out."""
    location: str = ""
    cookies: list[str] = []


class WorkerFailure(Struct, tag=True):
    """A worker or fork cannot continue, for a reason that is not a result of the request."""

    reason: str


Message = (
    SceneOffer
    | SceneReport
    | PrepareScene
    | StartWorker
    | StopWorker
    | WorkerStarted
    | DatabaseCall
    | SqliteStatement
    | OutsideEffect
    | Proceed
    | SqliteOutcome
    | Response
    | WorkerFailure
)
_DECODER: msgspec.msgpack.Decoder[Message] = msgspec.msgpack.Decoder(Message)
_LENGTH_BYTES = 8
_MAX_DESCRIPTORS = 4


class Channel:
    """Messages and file descriptors over a Unix socket.

    It uses `_socket`, because tests often replace or disable the `socket` module.
    """

    def __init__(self, descriptor: int) -> None:
        """Take over the Unix socket with this descriptor, and make it blocking."""
        self._socket = _socket.socket(fileno=descriptor)
        self._socket.setblocking(True)
        self.descriptors: list[int] = []
        """The descriptors that came with the last message. The receiver closes them."""

    @classmethod
    def pair(cls) -> tuple[Channel, Channel]:
        """Return the two ends of a new channel."""
        first, second = _socket.socketpair()
        return cls(first.detach()), cls(second.detach())

    def fileno(self) -> int:
        """Return the descriptor of the socket."""
        return self._socket.fileno()

    def send(self, message: Message, descriptors: Sequence[int] = ()) -> None:
        """Send a message, together with copies of some file descriptors."""
        body = msgspec.msgpack.encode(message)
        data = len(body).to_bytes(_LENGTH_BYTES) + body
        if descriptors:
            rights = _socket.SOL_SOCKET, _socket.SCM_RIGHTS, array.array("i", descriptors)
            data = data[self._socket.sendmsg([data[:_LENGTH_BYTES]], [rights]) :]
        self._socket.sendall(data)

    def receive(self) -> Message | None:
        """Return the next message, or None if the other side is gone."""
        try:
            head, rights, _, _ = self._socket.recvmsg(
                _LENGTH_BYTES, _socket.CMSG_SPACE(4 * _MAX_DESCRIPTORS), _socket.MSG_WAITALL
            )
            self.descriptors = [number for *_, data in rights for number in array.array("i", data)]
            length = int.from_bytes(head + self._read(_LENGTH_BYTES - len(head)))
            return _DECODER.decode(self._read(length))
        except EOFError, ConnectionError:
            return None

    def _read(self, size: int) -> bytearray:
        """Read exactly `size` bytes. Raises EOFError if the other side closes first."""
        data = bytearray()
        while len(data) < size:
            chunk = self._socket.recv(size - len(data))
            if not chunk:
                raise EOFError
            data += chunk
        return data

    def hang_up(self) -> None:
        """Close the channel for the other side, even if a fork has inherited this end."""
        with suppress(OSError):
            self._socket.shutdown(_socket.SHUT_RDWR)
        self.close()

    def close(self) -> None:
        """Close the socket."""
        self._socket.close()
