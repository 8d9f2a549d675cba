"""The entry point: whatever happens becomes one exit code and one block of text, never a bare traceback.

An exception that is not ours was raised *by somebody*: where the user's code is on the way
to it, that is the target (exit 2, with its file and line), and otherwise demi itself (exit 3, with a report
to send).

Everything else is imported inside, so that even a Ctrl-C during the imports ends here.  Not here: options
and commands (`commands/`).
"""

from __future__ import annotations

import os
import re
import signal
import sys
import tempfile
import traceback
from dataclasses import dataclass

from demi import __version__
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
    ExitCode,
    StoreError,
    TargetError,
    TargetImportError,
    TargetRequiredError,
    TraceError,
    UnknownTargetError,
    UsageError,
    is_users,
    line_of,
    meant_keyword,
)
from demi.core.secrets import mask_arguments, secret_arguments
from demi.engine.settings import renamed_option

_FRAME = re.compile(r'  File "(.+)", line (\d+), in (.+)')
_DEMI = os.path.dirname(os.path.dirname(os.path.abspath(__file__)))
_HEAD = "Traceback (most recent call last):"
# Our dependencies: their errors are ours.
_OURS = ("typer", "rich", "msgspec", "psutil", "textual", "greenlet", "networkx")
REPORT = "report it with that file, what you ran and what you expected"


def explain(error: BaseException, session: CommandSession) -> tuple[Message, int]:
    """The block for an error and the exit code."""
    if isinstance(error, DemiError):
        code = int(error.exit_code)
        commands = next_commands(error, session)
        return failure(error.what, error.where, error.remedy, code, commands), code
    if is_usage(error):
        return _usage(error, session)
    if isinstance(error, MemoryError):
        remedy = "give it a part of the file or a shorter run, or more memory (ulimit -v)"
        return failure("out of memory", "", remedy, int(ExitCode.USAGE), []), int(ExitCode.USAGE)
    text = whole_traceback(error)
    at = culprit(text)
    if at is None:
        return _internal(error, text, session)
    name, said = named(error)
    where = line_of(at.path, at.line)
    if at.innermost:
        what = f"the target raised {name} in {at.function}: {said}"
        remedy = meant_keyword(error) or "correct the target's code"
    else:
        what = f"{at.function} called demi, which raised {name}: {said}"
        remedy = f"correct what this line passes to demi; if it is right, report {report(text)}"
    return explain(TargetError(what[:400], where=where, remedy=remedy), session)


def is_usage(error: BaseException) -> bool:
    """Is it the option parser's?  (Typer brings its own copy of click or uses the installed one.)"""
    return hasattr(error, "format_message") and hasattr(error, "exit_code")


def _usage(error: BaseException, session: CommandSession) -> tuple[Message, int]:
    what = str(error.format_message()) if hasattr(error, "format_message") else str(error)
    context = getattr(error, "ctx", None)
    words = str(getattr(context, "command_path", "") or "demi").split()[1:]
    words = words or [session.command] * bool(session.command)
    remedy = renamed_option(getattr(error, "option_name", ""))
    block = failure(what, "", remedy, int(ExitCode.USAGE), [command(*words, "--help")])
    return block, int(ExitCode.USAGE)


def _internal(error: BaseException, text: str, session: CommandSession) -> tuple[Message, int]:
    code = int(ExitCode.INTERNAL)
    what = f"internal error in demi: {': '.join(named(error))}"[:400]
    return failure(what, report(text), REPORT, code, ["demi --version"]), code


def report(text: str) -> str:
    """A file with a traceback and what led to it; its last lines where no file can be written."""
    try:
        return call_outside(_write_report, text)  # A confined process loses its temporary folder.
    except OSError:
        return " / ".join(line.strip() for line in text.strip().splitlines()[-3:])


def _write_report(text: str) -> str:
    with tempfile.NamedTemporaryFile(
        "w", prefix="demi-error-", suffix=".txt", delete=False, encoding="utf-8"
    ) as file:
        file.write(f"demi {__version__}, Python {sys.version}, {sys.platform}\n")
        file.write(f"command: {' '.join(mask_arguments(sys.argv[1:]))}\n\n{text}")
    return file.name


def named(error: BaseException) -> tuple[str, str]:
    """The type and the text of an error, which may come from a worker."""
    remote = getattr(error, "name", None) if hasattr(error, "tb") else None
    return (remote, error.args[0]) if remote else (type(error).__name__, str(error))


def whole_traceback(error: BaseException) -> str:
    """The text of a traceback; of the worker's, if the error comes from one."""
    remote = getattr(error, "tb", None)
    return remote if isinstance(remote, str) else "".join(traceback.format_exception(error))


@dataclass(frozen=True, slots=True)
class Culprit:
    """The innermost line of the user's code in a traceback.  innermost: it raised by itself, and not demi."""

    path: str
    line: int
    function: str
    innermost: bool


def culprit(text: str) -> Culprit | None:
    """The line of the user's code that has to change; None where only demi's is involved."""
    innermost = True
    for path, line, function in reversed(_FRAME.findall(text.rpartition(_HEAD)[2])):
        if path.startswith("<"):  # code that is in no file, which nobody can correct
            continue
        real = os.path.realpath(path)
        package = re.search(r"site-packages[/\\](\w+)", real)
        if is_users(real) and not (package and package[1] in _OURS):
            return Culprit(real, int(line), function, innermost)
        innermost = innermost and not real.startswith(_DEMI)
    return None


def next_commands(error: DemiError, session: CommandSession) -> list[str]:
    """What to paste after an error, from its kind and what the session was about."""
    target = session.target
    if first := list(session.next_on_error) or _installs(error, target):
        return first
    unknown = isinstance(error, UnknownTargetError)
    if isinstance(error, TargetImportError):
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
        goes_on = session.command == "fuzz" and "--resume" not in sys.argv  # explore says so itself
        return [command(*sys.argv[1:], *(("--resume",) if goes_on else ()))]
    if isinstance(error, UsageError):
        return [command(session.command, "--help") if session.command else "demi --help"]
    other_kind = re.search(r"demi init (actor|asyncio|threads|process)\b", error.remedy)
    if other_kind:
        return [other_kind[0]]
    if isinstance(error, (TargetError, ContractError)) and target and not unknown:
        unfit = session.trace and error.where == session.trace
        ready = session.command != "targets" and not {*".:/ "} & {*target}  # it lists its options
        return [command("targets", target)] if unfit or ready else []  # else the same error comes
    return ["demi targets"]


def _installs(error: DemiError, target: str) -> list[str]:
    """The command that installs what a target lacks, where that is what is wrong."""
    if error.remedy != MISSING:
        return []
    from demi.engine.importing import missing_packages

    packages = missing_packages(target)
    return [f"pip install {' '.join(packages)}"] if packages else []


INTERRUPTED = 130  # `ExitCode.INTERRUPTED`, before it can be imported


def run() -> None:
    """The entry point of the `demi` command and of `python -m demi`.

    To be told to end, or to lose the terminal, is like Ctrl-C: what was found is kept.
    """
    for number in (signal.SIGTERM, signal.SIGHUP):
        if signal.getsignal(number) is signal.SIG_DFL:  # nohup ignores it on purpose
            signal.signal(number, signal.default_int_handler)
    own_process()
    try:
        code = perform(sys.argv[1:], own_process=True)
    except KeyboardInterrupt:
        code = INTERRUPTED
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # a second Ctrl-C may not tear the ending apart
    sys.exit(code)


def perform(words: list[str], own_process: bool = False) -> int:
    """One use of the command line; returns its exit code.

    own_process: it runs nothing else, so a target may have it started again (`interpose/process_setup.py`).
    """
    from typer.main import get_command

    from demi.cli.app import general_first, make_app
    from demi.console.session import plain_session

    session = plain_session()
    session.may_restart = own_process
    for _, _, name, value in secret_arguments(words):
        session.writer.masker.learn_config({name: value})
    try:
        result = get_command(
            make_app(words)
        )(  # calling the app itself would replace sys.excepthook
            args=general_first(words), prog_name="demi", standalone_mode=False, obj=session
        )
        session.writer.finish(int(result or 0))
        sys.stdout.flush()
        return int(result or 0)
    except (BrokenPipeError, SystemExit) as ended:
        # The reader has seen enough: `demi view TRACE | head`.  Typer answers with exit(1), our "violation".
        if not isinstance(
            ended if ended.__context__ is None else ended.__context__, BrokenPipeError
        ):
            raise
        _lose_output()
        return int(ExitCode.CLOSED)
    except Exception as error:
        if is_usage(error) and not words:  # `demi` alone: the text of the error is the help
            print(getattr(error, "format_message", str)())
            return int(getattr(error, "exit_code", 2))
        message, code = explain(error, session)
        session.writer.fail(message)
        try:
            session.writer.finish(code)
        except BrokenPipeError:
            _lose_output()
        return code


def _lose_output() -> None:
    """Nobody reads it any more; else Python says so when it ends."""
    os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
