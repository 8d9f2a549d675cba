"""The entry point. Whatever happens, a command ends with one exit code and never with a bare traceback.

An unexpected exception is attributed by its traceback. If the user's code is in it, that is a
mistake in the target (exit code 2, with the file and line). Otherwise it is an internal error (exit
code 3, with a report to send).
"""

from __future__ import annotations

import gc
import os
import re
import signal
import sys
import tempfile
import traceback
from contextlib import closing
from dataclasses import dataclass

from demi import __version__
from demi.cli.interrupts import handle_interrupts
from demi.confinement.channel import call_outside
from demi.confinement.scope import own_process
from demi.console.messages import command, failure
from demi.console.session import CommandSession
from demi.console.writer import Message
from demi.core.errors import (
    MISSING,
    ContractError,
    DemiError,
    DivergenceError,
    EngineGone,
    EnvironmentFailure,
    ExitCode,
    StoreError,
    TargetError,
    TargetImportError,
    TargetRequiredError,
    TraceError,
    UnknownTargetError,
    UsageError,
    is_user_file,
    line_of,
    reports_full_disk,
    suggest_keyword,
)
from demi.core.orphans import orphans
from demi.core.secrets import mask_arguments, secret_arguments
from demi.core.typed_secrets import keep_typed
from demi.engine.loading.settings import advise_on_option

_FRAME = re.compile(r'  File "(.+)", line (\d+), in (.+)')
_DEMI_FOLDER = os.path.dirname(os.path.dirname(os.path.abspath(__file__)))
_TRACEBACK_HEADING = "Traceback (most recent call last):"
# An exception in one of these packages is demi's fault, not the user's.
_OWN_DEPENDENCIES = ("typer", "rich", "msgspec", "psutil", "textual", "greenlet", "networkx")
INTERNAL_ERROR_REMEDY = "please report it, with that file, the command and what you expected"


def explain(error: BaseException, session: CommandSession) -> tuple[Message, int]:
    """Return the message and the exit code for an exception."""
    if isinstance(error, DemiError):
        code = int(error.exit_code)
        commands = next_commands(error, session)
        return failure(
            error.what + _name_missing(error, session), error.where, error.remedy, code, commands
        ), code
    if is_parser_error(error):
        return _explain_parser_error(error, session)
    if isinstance(error, MemoryError):
        remedy = "use a smaller file or a shorter run, or allow more memory (ulimit -v)"
        return failure("out of memory", "", remedy, int(ExitCode.USAGE), []), int(ExitCode.USAGE)
    if reports_full_disk(str(error)):
        where = str(getattr(error, "filename", None) or tempfile.gettempdir())
        return explain(EnvironmentFailure.full_disk("write its files", where), session)
    text = whole_traceback(error)
    frame = find_user_frame(text)
    if frame is None:
        from demi.core.exhaustion import name_exhausted

        if isinstance(error, OSError | RuntimeError) and (
            limit := name_exhausted(str(error), may_be_lock=True)
        ):
            what = f"demi has reached a limit, since {limit}: {error}"[:200]
            return explain(EnvironmentFailure(what, remedy="raise that limit"), session)
        return _explain_internal_error(error, text, session)
    name, message = name_and_message(error)
    where = line_of(frame.path, frame.line)
    if frame.innermost:
        what = f"the target raised {name} in {frame.function}: {message}"
        remedy = suggest_keyword(error) or "correct the target's code"
    else:
        what = f"{frame.function} called demi, which raised {name}: {message}"
        remedy = (
            "correct the arguments that this line passes to demi; if they are right, this is"
            f" a bug in demi, so please report {write_error_report(text)}"
        )
    return explain(TargetError(what[:400], where=where, remedy=remedy), session)


def _name_missing(error: DemiError, session: CommandSession) -> str:
    """Return a clause with the recorded versions of what keeps a trace's target from starting, or ""."""
    if not (session.recorded_versions and isinstance(error, TargetError)):
        return ""
    from demi.scheduler.sources import list_missing

    missing = list_missing(session.recorded_versions, f"{error.where} {error.what}")
    return f"; the trace was recorded with {', '.join(missing)}" if missing else ""


def is_parser_error(error: BaseException) -> bool:
    """Tell whether an error comes from the option parser, which may be typer's own copy of click."""
    return hasattr(error, "format_message") and hasattr(error, "exit_code")


def _explain_parser_error(error: BaseException, session: CommandSession) -> tuple[Message, int]:
    """Return the message and exit code for a mistake that the option parser found."""
    what = str(error.format_message()) if hasattr(error, "format_message") else str(error)
    context = getattr(error, "ctx", None)
    words = str(getattr(context, "command_path", "") or "demi").split()[1:]
    words = words or [session.command] * bool(session.command)
    remedy = advise_on_option(getattr(error, "option_name", ""))
    block = failure(what, "", remedy, int(ExitCode.USAGE), [command(*words, "--help")])
    return block, int(ExitCode.USAGE)


def _explain_internal_error(
    error: BaseException, text: str, session: CommandSession
) -> tuple[Message, int]:
    """Write an error report, and return the message and exit code for a bug in demi."""
    code = int(ExitCode.INTERNAL)
    what = f"internal error in demi: {': '.join(name_and_message(error))}"[:400]
    return failure(
        what, write_error_report(text), INTERNAL_ERROR_REMEDY, code, ["demi --version"]
    ), code


def write_error_report(text: str) -> str:
    """Write a traceback to a file and return its name, or return its last lines if that fails."""
    try:
        return call_outside(_write_report, text)  # A confined process loses its temporary folder.
    except OSError:
        return " / ".join(line.strip() for line in text.strip().splitlines()[-3:])


def _write_report(text: str) -> str:
    """Write a traceback with the version and command line to a temporary file, and return its name."""
    with tempfile.NamedTemporaryFile(
        "w", prefix="demi-error-", suffix=".txt", delete=False, encoding="utf-8"
    ) as file:
        file.write(f"demi {__version__}, Python {sys.version}, {sys.platform}\n")
        file.write(f"command: {' '.join(mask_arguments(sys.argv[1:]))}\n\n{text}")
    return file.name


def name_and_message(error: BaseException) -> tuple[str, str]:
    """Return the type name and the message of an error, which may come from a worker process."""
    remote = getattr(error, "name", None) if hasattr(error, "tb") else None
    return (remote, error.args[0]) if remote else (type(error).__name__, str(error))


def whole_traceback(error: BaseException) -> str:
    """Format a traceback. For an error from a worker process, return the worker's."""
    remote = getattr(error, "tb", None)
    return remote if isinstance(remote, str) else "".join(traceback.format_exception(error))


@dataclass(frozen=True, slots=True)
class UserFrame:
    """The innermost frame of the user's code in a traceback.

    `innermost` is true if that code raised the exception itself, rather than by calling demi.
    """

    path: str
    line: int
    function: str
    innermost: bool


def find_user_frame(text: str) -> UserFrame | None:
    """Return the frame of the user's code that has to change, or None if only demi is involved."""
    innermost = True
    for path, line, function in reversed(_FRAME.findall(text.rpartition(_TRACEBACK_HEADING)[2])):
        if path.startswith("<"):  # generated code, which has no file to correct
            continue
        real = os.path.realpath(path)
        package = re.search(r"site-packages[/\\](\w+)", real)
        # Python and demi know their own folders by the paths that they were started with, links included.
        is_users = is_user_file(path) and is_user_file(real)
        if is_users and not (package and package[1] in _OWN_DEPENDENCIES):
            return UserFrame(real, int(line), function, innermost)
        innermost = innermost and not real.startswith(_DEMI_FOLDER)
    return None


def next_commands(error: DemiError, session: CommandSession) -> list[str]:
    """Return the commands to suggest after an error, given what the command was working on."""
    from demi.core.exhaustion import RAISE_LIMIT

    target = session.target
    unfollowed = (
        [command("view", session.trace)]
        if session.trace and error.exit_code == ExitCode.NOTHING
        else []
    )
    if first := list(session.next_on_error) or unfollowed or _install_commands(error, target):
        return first
    unknown = isinstance(error, UnknownTargetError)
    if isinstance(error, TargetImportError) or error.remedy == RAISE_LIMIT:
        return []
    if isinstance(error, TargetError) and session.trace and not target:
        path = error.suggested_path if isinstance(error, TargetRequiredError) else "FILE.py"
        return [command(session.command, session.trace, "--target", path), "demi targets"]
    if isinstance(error, DivergenceError):
        given = ["--target", session.target_option] if session.target_option else []
        replay = [command("replay", session.trace, "--lenient", *given)] if session.trace else []
        check = [command("check", target, *session.setting_options)] if target else []
        return [*replay, *check] or ["demi targets"]
    if isinstance(error, TraceError) and error.reader:
        return [command(error.reader, error.where)]
    if isinstance(error, TraceError) and session.command == "check-history":
        return ["demi check-history --help"]
    if isinstance(error, TraceError):
        return [command("fuzz", target)] if target else ["demi targets", "demi fuzz --help"]
    if isinstance(error, StoreError):
        return ["demi config"]
    if isinstance(error, EngineGone):
        can_resume = (
            session.command == "fuzz" and "--resume" not in sys.argv
        )  # explore has its own hint
        return [command(*sys.argv[1:], *(("--resume",) if can_resume else ()))]
    if isinstance(error, UsageError):
        return [command(session.command, "--help") if session.command else "demi --help"]
    other_kind = re.search(r"demi init (actor|asyncio|threads|process)\b", error.remedy)
    if other_kind:
        return [other_kind[0]]
    if isinstance(error, (TargetError, ContractError)) and target and not unknown:
        trace_does_not_fit = session.trace and error.where == session.trace
        is_listed = session.command != "targets" and not {*".:/ "} & {
            *target
        }  # it lists its options
        return (
            [command("targets", target)] if trace_does_not_fit or is_listed else []
        )  # else the same error comes
    return ["demi targets"]


def _install_commands(error: DemiError, target: str) -> list[str]:
    """Return the command that installs a target's missing packages, if they caused the error."""
    if error.remedy != MISSING:
        return []
    from demi.engine.loading.importing import missing_packages

    packages = missing_packages(target)
    return [f"pip install {' '.join(packages)}"] if packages else []


INTERRUPTED = 130  # `ExitCode.INTERRUPTED`, before it can be imported
YOUNG_OBJECTS = 20_000
"""Allocations between collections. With Python's 700, they took a tenth of a short command's time."""


def run() -> None:
    """Run the `demi` command or `python -m demi`."""
    handle_interrupts()
    gc.set_threshold(YOUNG_OBJECTS)
    own_process()
    orphans.allow_adoption()
    try:
        code = perform(sys.argv[1:], own_process=True)
    except KeyboardInterrupt:
        code = INTERRUPTED
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # a second Ctrl-C must not interrupt the cleanup
    orphans.reap()
    gc.freeze()  # Python would look through all objects several times while it exits.
    sys.exit(code)


def perform(words: list[str], own_process: bool = False) -> int:
    """Run one command line and return its exit code.

    If `own_process` is true, the process does nothing else, and may restart itself under the hash
    seed that a target needs.
    """
    from typer.main import get_command

    from demi.cli.app import make_app, move_global_options_first
    from demi.console.progress import showing_long_work
    from demi.console.session import plain_session

    session = plain_session()
    session.may_restart = own_process
    for _, _, name, value in secret_arguments(words):
        session.writer.masker.learn_config({name: value})
        keep_typed(name, value)
    try:
        with closing(session), showing_long_work(lambda: session.quiet):
            result = get_command(
                make_app(words)
            )(  # calling the app itself would replace sys.excepthook
                args=move_global_options_first(words),
                prog_name="demi",
                standalone_mode=False,
                obj=session,
            )
        session.writer.finish(int(result or 0))
        sys.stdout.flush()
        return int(result or 0)
    except (BrokenPipeError, SystemExit) as ended:
        # The reader has closed the pipe, as in `demi view | head`. Typer would exit with 1, which
        # for demi means that a violation was found.
        if not isinstance(
            ended if ended.__context__ is None else ended.__context__, BrokenPipeError
        ):
            raise
        _discard_output()
        return int(ExitCode.CLOSED)
    except Exception as error:
        if is_parser_error(error) and not words:  # `demi` alone: the text of the error is the help
            print(getattr(error, "format_message", str)())
            return int(getattr(error, "exit_code", 2))
        message, code = explain(error, session)
        session.writer.fail(message)
        try:
            session.writer.finish(code)
        except BrokenPipeError:
            _discard_output()
        return code


def _discard_output() -> None:
    """Redirect a closed standard output, or Python would complain about it at exit."""
    os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
