"""Move the rest of an operation into a confined child, at the moment when it needs one.

Only the code that loads a target knows whether it needs confinement, and only the front end knows what
may happen to the process. So the front end opens a scope, and the loader or the runtime states its need:

- After `own_process()`, as on the command line, the child finishes the command and the parent exits
  with its exit code.
- Inside a `@confinable` function, as in `demi.fuzz` or under pytest, the child finishes that call and
  the parent returns its result. The caller is never confined.
- Outside any scope, nothing happens.

Traced processes need none of this and cannot run beneath it: see `processes/syscalls/copy_on_write.py`.
"""

from __future__ import annotations

import errno
import functools
import io
import os
import pickle
import signal
import sys
import threading
import traceback
import warnings
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, fields
from typing import Any, NoReturn

from demi.confinement import channel
from demi.confinement.blocked import BlockedConnection, add_listener
from demi.confinement.policy import Enforcement, Policy
from demi.core.errors import DemiError, ExitCode, TargetError, UsageError

ESCAPES = "socket", "subprocess", "thread", "file"


@dataclass(frozen=True, slots=True)
class Restart:
    """A confined child's request to leave the confinement and load the target in another way."""

    reason: str = ""
    """The loader's own word for what it should do instead."""
    servers: tuple[str, ...] = ()
    """The kinds of database server that the application turned out to need."""
    blocked: BlockedConnection | None = None
    """The connection that showed this."""


@dataclass(slots=True)
class _Call:
    """The outermost `@confinable` call of a thread."""

    child: int = 0
    """The id of the confined child that finishes the call; known only in that child."""
    may_fork: bool = True
    """If not, the need for a child raises ChildNeeded."""
    shared: dict[int, object] = field(default_factory=dict)
    """Objects that exist on both sides of the fork, by id."""


@dataclass(frozen=True, slots=True)
class _Outcome:
    """How a call ended in the child."""

    result: Any = None
    error: BaseException | None = None
    traceback: str = ""
    warnings: Sequence[tuple[str, type[Warning], str, int]] = ()


@dataclass(frozen=True, slots=True)
class _Exec:
    """A confined child's request to replace the supervisor process by another program."""

    argv: Sequence[str]
    environment: dict[str, str]


class _Finished(BaseException):
    """Unwinds the parent from the fork to the `@confinable` call, which the child has finished."""

    def __init__(self, outcome: _Outcome) -> None:
        self.outcome = outcome


class ChildNeeded(BaseException):
    """Raised inside `refusing_to_fork` when a target would need a confined child process."""


class ChildTraceback(Exception):
    """The traceback of an exception in the confined child; it is shown as that exception's cause."""


class _State(threading.local):
    """The `@confinable` call that each thread is currently in."""

    call: _Call | None = None


_thread = _State()


@dataclass(slots=True)
class _Process:
    """The confinement state of this whole process, which its forks inherit."""

    is_owned: bool = False
    allowed: set[str] = field(default_factory=set)
    has_application: bool = False
    missing: Enforcement | None = None
    can_restart: bool = False
    blocked: dict[str, None] = field(default_factory=dict)
    restart_cause: BlockedConnection | None = None
    warnings: list[tuple[str, type[Warning], str, int]] = field(default_factory=list)


_process = _Process()
REDUCERS: dict[type, Callable[[Any], object]] = {}
"""How to pickle results of these types, if the child has made them and they hold functions."""


def own_process() -> None:
    """Declare that this process runs only one operation, so that a confined fork may finish the operation
    in its place instead of sending a result back.
    """
    _process.is_owned = True
    _thread.call = None  # of the process that this one was forked from


def known_escapes(kinds: Iterable[str]) -> frozenset[str]:
    """Return the given kinds of escapes as a set. Raise UsageError for an unknown one."""
    given = frozenset(kinds)
    for unknown in sorted(given - set(ESCAPES)):
        raise UsageError(
            f"{unknown!r} is not a valid value for --allow-escape",
            remedy="known: " + ", ".join(ESCAPES),
        )
    return given


def allow_escapes(kinds: Iterable[str]) -> None:
    """Lift the restriction of connections (`socket`) or of files (`file`), as the user has asked."""
    _process.allowed.update(kinds)


def has_application() -> bool:
    """Return whether this process has imported a web application."""
    return _process.has_application


def is_application_confined() -> bool:
    """Return whether this process has imported a web application, and nothing is missing to confine it."""
    return _process.has_application and _process.missing is None


def share(record: Any) -> None:
    """Register a dataclass instance and its field values before the fork, so that a confined child's
    result refers to the parent's objects instead of pickled copies.
    """
    if _thread.call is not None and not _thread.call.child:
        values = [record, *(getattr(record, field.name) for field in fields(record))]
        _thread.call.shared.update({id(value): value for value in values})


def is_shared(value: object) -> bool:
    """Return whether an object was registered with `share`, so that a confined child sends its id to the
    parent instead of a pickled copy.
    """
    return _thread.call is not None and id(value) in _thread.call.shared


# ---- What a target needs


def confine_target(escapes: Iterable[str] = ()) -> None:
    """Block real connections and writes for a hand-written target that is about to run in this process."""
    if _process.is_owned or _thread.call:
        policy = _make_policy(escapes)
        if _is_lacking(policy):
            _continue_in_child(policy)


def is_refusal(error: BaseException) -> bool:
    """Return whether an error is the one with which the confinement of this process fails a call."""
    from demi.confinement import child

    if not (isinstance(error, OSError) and error.errno in (errno.EACCES, errno.EPERM)):
        return False
    enforced = child.current_enforcement()
    return enforced.files or enforced.connections


def _make_policy(escapes: Iterable[str]) -> Policy:
    allowed = {*escapes, *_process.allowed}
    return Policy(
        restrict_files="file" not in allowed, restrict_connections="socket" not in allowed
    )


def _is_lacking(policy: Policy) -> bool:
    """Return whether the kernel offers restrictions of a policy that are not in force yet."""
    from demi.confinement import child  # Many commands run nothing.

    enforced = child.current_enforcement()
    available = child.available_enforcement()
    lacks_files = policy.restrict_files and available.files and not enforced.files
    lacks_connections = policy.restrict_connections and not enforced.connections
    return available.connections and (lacks_files or lacks_connections)


def confine_application(escapes: Iterable[str] = ()) -> None:
    """Block real connections and writes for an application that is about to be imported or run."""
    _confine_application(escapes)


def _confine_application(escapes: Iterable[str]) -> tuple[bool, Restart | None]:
    """Fork into a sandbox if the kernel offers restrictions that are not in force yet, except for the
    kinds in `escapes`, and record what stays unprotected.

    Return whether this process is the new child and, in the parent, the restart that the child has
    requested, if any.
    """
    from demi.confinement import child

    if not (_process.is_owned or _thread.call):
        return False, None
    policy = _make_policy(escapes)
    is_new = _is_lacking(policy)
    if is_new and (restart := _continue_in_child(policy)) is not None:
        return False, restart
    enforced = child.current_enforcement()
    covered = Enforcement(
        connections=enforced.connections or not policy.restrict_connections,
        files=enforced.files or not policy.restrict_files,
        reason=enforced.reason or child.available_enforcement().reason,
    )
    _process.missing = None if covered.connections and covered.files else covered
    _process.has_application = True
    return is_new, None


def run_application[Result](
    load: Callable[[], Result | Restart],
    restart: Callable[[Restart], Result],
    *,
    restart_on_dial: bool = True,
) -> Result:
    """Load an application in a confined child, which then continues the operation.

    If `load` returns a Restart, or the application dials a database at any later time, the child is
    ended. The unconfined parent, which is still here and has imported nothing, returns what `restart`
    makes of that.
    """
    had_application = _process.has_application
    is_new_child, wish = _confine_application(())
    _process.restart_cause = wish.blocked if wish else None
    if wish is not None:
        return restart(wish)
    _process.can_restart = is_new_child and restart_on_dial and "socket" not in _process.allowed
    loaded = load()
    if not isinstance(loaded, Restart):
        return loaded
    if is_new_child:
        _end_child(loaded)
    _process.has_application = had_application
    return restart(loaded)


def request_restart(wish: Restart) -> None:
    """End this confined child, and have `run_application` in the parent load the application again as
    `wish` describes. If a restart is not possible, just return.
    """
    if _process.can_restart:
        _end_child(wish)


def describe_blocked_connections() -> list[str]:
    """Return messages for the user about the connections that were blocked while the last application was
    loaded, or about the one that caused its restart.
    """
    cause = _process.restart_cause
    if cause is None:
        return [*_process.blocked]
    return [f"{cause.describe()}; starting again beside demi's own {cause.server_kind} server"]


def can_restart() -> bool:
    """Return whether `request_restart` would take effect."""
    return _process.can_restart


def restart_if_database(connection: BlockedConnection) -> None:
    """If a blocked connection was meant for a database, request that the application be loaded again with
    a database server that demi starts.
    """
    if connection.server_kind:
        request_restart(Restart(servers=(connection.server_kind,), blocked=connection))


def _on_blocked(connection: BlockedConnection) -> None:
    """Restart beside demi's own database if a blocked connection was meant for one, and otherwise note it."""
    restart_if_database(connection)
    if _process.has_application:
        _process.blocked[connection.describe()] = None


add_listener(_on_blocked)


def missing_protection() -> Enforcement | None:
    """Return what is enforced on this process's application, if that is less than the user wants."""
    return _process.missing if _process.has_application else None


def describe_missing_protection() -> str:
    """Return a warning for the user if the kernel does not confine the application; otherwise ""."""
    missing = missing_protection()
    if missing is None:
        return ""
    risks = [] if missing.connections else ["reach real servers"]
    risks += [] if missing.files else ["change real files"]
    return (
        f"{missing.reason}, so demi intercepts only the application's Python code;"
        f" a compiled library could {' and '.join(risks)}"
    )


def exec_unconfined(argv: Sequence[str]) -> NoReturn:
    """Replace this operation's process by a program, which decides about confinement for itself."""
    if channel.has_supervisor():
        _end_child(_Exec(argv, dict(os.environ)))
    os.execv(argv[0], [*argv])


# ---- The fork


def _continue_in_child(policy: Policy) -> Restart | None:
    """Return None in a new confined child. The parent returns only if the child asks for a restart."""
    from demi.confinement import child

    call = None if _process.is_owned else _thread.call
    if call is not None and not call.may_fork:
        raise ChildNeeded
    ended = child.fork_confined(policy, (signal.SIGINT,) if call else child.ENDING_SIGNALS)
    if ended is None:
        if call is not None:
            call.child = os.getpid()
            _serve_caller()
        return None
    message = None if ended.message is None else _Unpickler(ended.message, call).load()
    if isinstance(message, Restart):
        return message
    if isinstance(message, _Exec):
        os.execve(message.argv[0], [*message.argv], message.environment)
    if call is None:
        child.exit_like(ended)
    if message is None:
        code = ended.exit_code
        how = f"signal {-code}" if code < 0 else f"exit code {code}"
        message = _Outcome(error=TargetError(f"the process that ran the target ended with {how}"))
    raise _Finished(message)


def _end_child(message: object) -> NoReturn:
    """Send a pickled message to the parent and end the confined child."""
    from demi.confinement import child

    child.flush_streams()
    file = io.BytesIO()
    _Pickler(file, _thread.call).dump(message)
    child.end_child(file.getvalue())


def _serve_caller() -> None:
    """In the child of a library call, send output and warnings where the caller expects them."""
    for name in ("stdout", "stderr"):
        if getattr(sys, name) is not getattr(sys, f"__{name}__"):  # captured, perhaps in memory
            setattr(sys, name, _CallerStream(name))

    def record(message: object, category: type[Warning], file: str, line: int, *_: object) -> None:
        """Collect a warning so that the parent can issue it again."""
        _process.warnings.append((str(message), category, file, line))

    warnings.showwarning = record  # type: ignore[assignment]


class _CallerStream(io.TextIOBase):
    """Writes to `sys.stdout` or `sys.stderr` of the parent."""

    encoding = "utf-8"

    def __init__(self, name: str) -> None:
        self._name = name

    def write(self, text: str) -> int:
        """Send text to the parent process, which writes it to its own stream."""
        channel.call_outside(_write_to_stream, self._name, text)
        return len(text)


def _write_to_stream(name: str, text: str) -> None:
    """In the parent, write text to `sys.stdout` or `sys.stderr`."""
    getattr(sys, name).write(text)


_callbacks: dict[int, Callable[..., object]] = {}


@contextmanager
def called_in_caller[**Parameters, Result](
    function: Callable[Parameters, Result],
) -> Iterator[Callable[Parameters, Result]]:
    """Yield a function that runs a caller's callback in the caller's process, also from a later child."""
    key, owner = id(function), os.getpid()

    def forward(*args: Parameters.args, **kwargs: Parameters.kwargs) -> Result:
        """Call the callback directly in its own process, and through the supervisor in a child."""
        if os.getpid() == owner:
            return function(*args, **kwargs)
        result: Result = channel.call_outside(_run_callback, key, args, kwargs)
        return result

    is_outermost = key not in _callbacks
    _callbacks[key] = function
    try:
        yield forward
    finally:
        if is_outermost:
            del _callbacks[key]


def _run_callback(key: int, args: Sequence[object], kwargs: dict[str, object]) -> Any:
    """In the parent, call the registered callback with this key."""
    return _callbacks[key](*args, **kwargs)


def confinable[**Parameters, Result](
    function: Callable[Parameters, Result],
) -> Callable[Parameters, Result]:
    """Decorate a function so that, if a call turns out to need a sandbox, a confined child process
    finishes the call and sends its outcome back.

    The result or the exception is pickled. Whatever else the child changes in memory is lost.
    """

    @functools.wraps(function)
    def scoped(*args: Parameters.args, **kwargs: Parameters.kwargs) -> Result:
        """Run the function, and return or raise its outcome."""
        if _process.is_owned or _thread.call is not None:
            return function(*args, **kwargs)
        had_application = _process.has_application
        try:
            outcome = _attempt(_Call(), functools.partial(function, *args, **kwargs))
        finally:
            _process.has_application = had_application
        for text, category, file, line in outcome.warnings:
            warnings.warn_explicit(text, category, file, line)
        if outcome.error is None:
            result: Result = outcome.result
            return result
        if outcome.traceback and not isinstance(outcome.error, DemiError):
            raise outcome.error from ChildTraceback("\n" + outcome.traceback)
        raise outcome.error

    return scoped


def call_separately[Result](function: Callable[..., Result], *args: object) -> Result:
    """Call `function(*args)` as its own `confinable` call and return its result. If it forks a confined
    child, the enclosing call still continues in this process.
    """
    enclosing = _thread.call
    if enclosing is not None and not enclosing.child:
        _thread.call = None
    try:
        return confinable(function)(*args)
    finally:
        _thread.call = enclosing


@contextmanager
def refusing_to_fork() -> Iterator[None]:
    """Raise ChildNeeded where a target needs confinement, for callers whose result cannot be pickled."""
    before = _thread.call
    _thread.call = _Call(may_fork=False)
    try:
        yield
    finally:
        _thread.call = before


def _attempt(call: _Call, operation: Callable[[], object]) -> _Outcome:
    """Run an operation as the thread's current `confinable` call, and return its result or exception. If
    it forks a confined child, the child sends that outcome to the parent and exits instead of returning.
    """
    _thread.call = call
    try:
        try:
            outcome = _Outcome(operation())
        except _Finished as finished:
            return finished.outcome
        except BaseException as error:
            outcome = _Outcome(error=error)
        if call.child:
            _finish_in_child(outcome)
        return outcome
    finally:
        if call.child:  # Whatever went wrong, the caller's program must not go on in two processes.
            os._exit(ExitCode.INTERNAL)
        _thread.call = None


def _finish_in_child(outcome: _Outcome) -> NoReturn:
    """Send a call's outcome to the parent and end the child; an unpicklable error becomes a RuntimeError."""
    error = outcome.error
    text = "".join(traceback.format_exception(error)) if error else ""
    try:
        if error is not None:
            pickle.loads(pickle.dumps(error))  # Some exceptions cannot be rebuilt.
        _end_child(_Outcome(outcome.result, error, text, _process.warnings))
    except Exception as unsent:
        cause = error or unsent
        text = text or traceback.format_exc()
        _end_child(_Outcome(None, RuntimeError(f"{type(cause).__name__}: {cause}"), text))


class _Pickler(pickle.Pickler):
    """Pickles a child's result, sending objects that the parent already has by reference."""

    def __init__(self, file: io.BytesIO, call: _Call | None) -> None:
        super().__init__(file)
        self._shared = call.shared if call else {}

    def persistent_id(self, value: object) -> int | None:
        """Return the id of an object that the parent already has, or None to pickle it normally."""
        return id(value) if id(value) in self._shared else None

    def reducer_override(self, value: Any) -> Any:
        """Pickle a value with the reducer that is registered for its type, if there is one."""
        reducer = REDUCERS.get(type(value))
        return NotImplemented if reducer is None else reducer(value)


class _Unpickler(pickle.Unpickler):
    """Unpickles a confined child's message, resolving references to objects that the parent has shared
    with it.
    """

    def __init__(self, message: bytes, call: _Call | None) -> None:
        super().__init__(io.BytesIO(message))
        self._shared = call.shared if call else {}

    def persistent_load(self, key: int) -> object:
        """Return this process's own object for an id that the child has sent."""
        return self._shared[key]
