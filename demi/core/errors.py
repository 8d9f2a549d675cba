"""demi's errors and exit codes, and helpers that locate the responsible line in the user's code.

An error carries what went wrong, where, and what to do next as separate fields, and the command
line only lays them out.

A wrong argument is detected inside demi, but the user can only fix the line that passed it. Errors
therefore name the nearest caller outside demi and the standard library. demi's built-in targets
count as user code.
"""

from __future__ import annotations

import errno
import linecache
import os
import sys
from collections.abc import Callable, Iterable, Iterator
from enum import IntEnum, StrEnum
from types import FrameType, TracebackType

from demi.core.invisible import advise_on_invisible


class ExitCode(IntEnum):
    """The exit codes, which are the same for every command."""

    OK = 0  # no violation within the budget
    VIOLATION = 1
    USAGE = 2  # usage, configuration, target or trace file error
    INTERNAL = 3
    DIVERGED = 4  # replay diverged, or the target is nondeterministic
    NOTHING = 5  # nothing ran, or a required completeness was not reached
    INTERRUPTED = 130
    CLOSED = 141  # the reader closed the output, as in `demi view TRACE | head`


class Verdicts(StrEnum):
    """The values of the key `outcome` in a command's JSON summary.

    Adding a value requires a new schema version. The key `verdict` is free text for people.
    """

    VIOLATED = "violated"  # a property does not hold
    NOT_FOUND = "not found"  # no violation within the budget or the bounds, which is no proof
    HOLDS = "holds"  # the whole requested space was covered without a violation
    DIVERGED = "diverged"  # a run was not deterministic
    UNKNOWN = "unknown"  # nothing ran, or the result is inconclusive
    INTERRUPTED = "interrupted"
    ERROR = "error"
    DONE = "done"  # the command checks nothing, and did its job


_OUTCOME_BY_EXIT_CODE: dict[int, Verdicts] = {
    ExitCode.OK: Verdicts.DONE,
    ExitCode.VIOLATION: Verdicts.VIOLATED,
    ExitCode.USAGE: Verdicts.ERROR,
    ExitCode.INTERNAL: Verdicts.ERROR,
    ExitCode.DIVERGED: Verdicts.DIVERGED,
    ExitCode.NOTHING: Verdicts.UNKNOWN,
    ExitCode.INTERRUPTED: Verdicts.INTERRUPTED,
}
_OUTCOME_BY_VERDICT = {
    "not found": Verdicts.NOT_FOUND,
    "not found within the budget": Verdicts.NOT_FOUND,
    "violated": Verdicts.VIOLATED,
    "diverged": Verdicts.DIVERGED,
    "interrupted": Verdicts.INTERRUPTED,
    "holds": Verdicts.HOLDS,
    "inductive": Verdicts.HOLDS,
    "possible": Verdicts.HOLDS,
    "repeatable": Verdicts.HOLDS,
}


def outcome_of(verdict: str, code: int, complete: bool = False) -> Verdicts:
    """Return the `outcome` for a verdict and an exit code. `complete` says that a search was exhaustive."""
    if code in (ExitCode.OK, ExitCode.VIOLATION):  # `--expect` exchanges these two
        if verdict == "exhausted":
            return Verdicts.HOLDS if complete else Verdicts.NOT_FOUND
        if verdict in _OUTCOME_BY_VERDICT:
            return _OUTCOME_BY_VERDICT[verdict]
    return _OUTCOME_BY_EXIT_CODE.get(code, Verdicts.ERROR)


class DemiError(Exception):
    """The base class of errors that demi reports to the user without a traceback.

    Args:
        what: What went wrong.
        where: The file, line or event that it concerns, if any.
        remedy: What to do next. If that is expensive to work out, pass a function that returns it.
    """

    exit_code = ExitCode.INTERNAL

    def __init__(self, what: str, *, where: str = "", remedy: str | Callable[[], str] = "") -> None:
        super().__init__(what)
        self.what = what
        self.where = where
        self._remedy = remedy

    @property
    def kind(self) -> str:
        """The name of this error in JSON output, which programs may compare."""
        return type(self).__name__

    @property
    def remedy(self) -> str:
        """What to do next."""
        remedy = self._remedy if isinstance(self._remedy, str) else self._remedy()
        if (
            self.exit_code is not ExitCode.USAGE
        ):  # Only there does a message quote what the user has typed.
            return remedy
        advice = advise_on_invisible(self.what)
        return remedy if advice in remedy else "; ".join(filter(None, (advice, remedy)))

    def __str__(self) -> str:
        place = f"{self.where}: " if self.where else ""
        advice = f" ({self.remedy})" if self.remedy else ""
        return f"{place}{self.what}{advice}"

    def __reduce__(self) -> tuple[object, ...]:  # workers send errors to their parent
        """Pickle the error with its location and remedy."""
        return (_rebuild, (type(self), self.what, self.where, self.remedy))


def _rebuild(kind: type[DemiError], what: str, where: str, remedy: str) -> DemiError:
    """Recreate an error when it is unpickled."""
    return kind(what, where=where, remedy=remedy)


class UsageError(DemiError):
    """The command line or the configuration asks for something that does not exist."""

    exit_code = ExitCode.USAGE


class InconclusiveError(UsageError):
    """A test's search has ended without a finding, but has not exercised what it should."""

    exit_code = ExitCode.NOTHING


class EngineGone(DemiError):
    """The machines that ran a search have stopped responding. What it had found so far is kept."""

    exit_code = ExitCode.USAGE


class TargetError(DemiError):
    """A target cannot be loaded, configured or built."""

    exit_code = ExitCode.USAGE


class NotReadyError(TargetError):
    """A system has not become ready in the time that its target allows."""

    @property
    def kind(self) -> str:
        """The name in JSON output, which does not tell this error from its base class."""
        return TargetError.__name__


class EndlessStepError(TargetError):
    """A program never comes to wait, so its step cannot end."""

    @property
    def kind(self) -> str:
        """The name in JSON output, which does not tell this error from its base class."""
        return TargetError.__name__


class TargetLoadError(TargetError):
    """A target cannot be loaded. Subclasses tell the reasons apart, but JSON output does not."""

    @property
    def kind(self) -> str:
        """The name in JSON output, for all of these errors."""
        return TargetError.__name__


class UnknownTargetError(TargetLoadError):
    """No installed target, configured target or file has the given name."""


class TargetImportError(TargetLoadError):
    """The target's own code raised an exception while it was being imported."""


class TargetRequiredError(TargetLoadError):
    """A trace names a target that demi does not load unless the user passes `--target`."""

    suggested_path = "FILE.py"
    """The file that most likely defines the target."""


class ContractError(DemiError):
    """The system under test broke a rule of its runtime, for example by modifying a sent message."""

    exit_code = ExitCode.USAGE


class TraceError(DemiError):
    """A trace or another input file cannot be read, because it is damaged or of another format.

    `reader` names the demi command that can read the file, if there is one.
    """

    exit_code = ExitCode.USAGE
    reader = ""


class StoreError(DemiError):
    """The database of findings cannot be read or written."""

    exit_code = ExitCode.USAGE


class EnvironmentFailure(DemiError):
    """demi itself cannot go on here, for example because the disk is full. The target is not at fault."""

    exit_code = ExitCode.USAGE

    @classmethod
    def from_os_error(cls, action: str, error: OSError, where: str = "") -> EnvironmentFailure:
        """Describe an error that occurred while demi tried an action, such as "copy the project"."""
        if error.errno is None and reports_full_disk(str(error)):
            error = OSError(
                errno.ENOSPC, os.strerror(errno.ENOSPC)
            )  # `shutil.Error` keeps only texts
        if error.errno in (errno.ENOSPC, errno.EDQUOT):
            remedy = "free some space there, or set TMPDIR to a folder on a larger disk"
        elif error.errno in (errno.EMFILE, errno.ENFILE, errno.EAGAIN, errno.ENOMEM):
            remedy = "use fewer workers, or raise the limits that `ulimit -a` shows"
        else:
            remedy = "check that folder, or set TMPDIR to one that you can write to"
        place = where or str(error.filename or "")
        return cls(
            f"demi cannot {action}: {error.strerror or error}"[:300], where=place, remedy=remedy
        )

    @classmethod
    def full_disk(cls, action: str, where: str) -> EnvironmentFailure:
        """Describe a full disk that was noticed without an OSError."""
        return cls.from_os_error(action, OSError(errno.ENOSPC, os.strerror(errno.ENOSPC)), where)


def reports_full_disk(text: str) -> bool:
    """Return whether an error message, of demi or of another program, says that a disk is full."""
    return any(words in text for words in _FULL_DISK)


_FULL_DISK = ("No space left on device", "Disk quota exceeded", "database or disk is full")


class NewerRulesError(TargetError):
    """A later release of demi has recorded a run, under rules that this one lacks."""


class DivergenceError(DemiError):
    """A replay did not match its trace, or two runs with the same choices differed."""

    exit_code = ExitCode.DIVERGED


class NothingTested(UserWarning):
    """Warns that most events of a recorded run can no longer happen, so replaying it tests nothing.

    Under pytest this is an error, because such a regression test must not pass.
    """


MISSING = "check the name, install it with pip, or run in the environment that has it"
"""What to do about a module that cannot be imported."""

LISTED_MAX = 8  # list all known names beside a suggestion only up to this many


def nearest(word: str, known: Iterable[str]) -> str:
    """Return a remedy for an unknown name: the closest known one, the list of known ones, or both."""
    import difflib  # slow to import and rarely needed

    known = list(known)
    if not known:
        return "there is none"
    close = difflib.get_close_matches(word, known, n=1)
    listing = "known: " + ", ".join(sorted(known))
    if close and len(known) > LISTED_MAX:
        return f"did you mean {close[0]!r}?"
    return f"did you mean {close[0]!r}? {listing}" if close else listing


_KEYWORD = r"([\w.]+)\(\) got an unexpected keyword argument '(\w+)'"


def suggest_keyword(error: BaseException) -> str:
    """Suggest the right keyword for an "unexpected keyword argument" error, or return "" for any other.

    The error gives only the function's name, so the function is looked up in the caller's globals
    and then in demi's modules.
    """
    import inspect
    import re
    import traceback

    match = re.match(_KEYWORD, str(error.args[0])) if error.args else None
    if match is None:
        return ""
    first, *rest = match[1].split(".")
    word = match[2]
    callers = [frame.f_globals for frame, _ in traceback.walk_tb(error.__traceback__)][-1:]
    own = [vars(sys.modules[name]) for name in sorted(sys.modules) if name.startswith("demi.")]
    for names in (*callers, *own):
        found = names.get(first)
        for part in rest:
            found = getattr(found, part, None)
        if inspect.isfunction(found):
            parameters = inspect.signature(found).parameters.values()
            known = [
                parameter.name
                for parameter in parameters
                if parameter.kind in (parameter.POSITIONAL_OR_KEYWORD, parameter.KEYWORD_ONLY)
                and parameter.name != "self"
            ]
            if known and word not in known:
                return nearest(
                    next((parameter for parameter in known if parameter.startswith(word)), word),
                    known,
                )
    return ""


_DEMI = os.path.dirname(os.path.dirname(os.path.abspath(__file__))) + os.sep
_COMMANDS = os.path.join(_DEMI, "cli") + os.sep
_TARGETS = os.path.join(_DEMI, "targets") + os.sep
_LIBRARY = os.path.dirname(os.__file__) + os.sep
_PACKAGES = os.path.join(_LIBRARY, "site-packages") + os.sep


def user_frame() -> FrameType | None:
    """Return the frame of the nearest caller in the user's code, or None if there is none."""
    frame: FrameType | None = sys._getframe(1)
    while frame is not None and not is_user_file(frame.f_code.co_filename):
        if frame.f_code.co_filename.startswith(_COMMANDS):
            return None  # further up are only the libraries that parse the command line
        frame = frame.f_back
    return frame


def user_line() -> str:
    """Return `file.py:12` for the nearest caller in the user's code, or "" if there is none."""
    frame = user_frame()
    if frame is None:
        return ""
    return line_of(frame.f_code.co_filename, frame.f_lineno)


def raised_by_user(error: BaseException) -> bool:
    """Return whether the user's code raised this error, or made the call that demi rejected with it."""
    users = [
        is_user_file(file) for file in _traceback_files(error.__traceback__) if not is_library(file)
    ]
    return bool(users) and (users[-1] or (isinstance(error, DemiError) and any(users)))


def raised_at(error: BaseException) -> str:
    """Return ` (KeyError at file.py:12)` for the innermost user frame of an error, or "" if it has none."""
    found = ""
    trace = error.__traceback__
    while trace is not None:
        file = trace.tb_frame.f_code.co_filename
        if is_user_file(file):
            found = line_of(file, trace.tb_lineno)
        trace = trace.tb_next
    return f" ({type(error).__name__} at {found})" if found else ""


def raised_line(error: BaseException) -> str:
    """Return the source text of the innermost user frame of an error, or "" if it has none."""
    found = ""
    trace = error.__traceback__
    while trace is not None:
        file = trace.tb_frame.f_code.co_filename
        if is_user_file(file):
            found = linecache.getline(file, trace.tb_lineno).strip()
        trace = trace.tb_next
    return found.removeprefix("assert ")


LINE_DIGITS = 4  # enough hex digits to tell the lines of one function apart


def line_mark(error: BaseException) -> str:
    """Return a short hash of the innermost user line of an error, or "" if it has none.

    It covers the function's name, the text of the line, and the number of identical lines above it
    in that function, so edits elsewhere do not change it.
    """
    found = None
    trace = error.__traceback__
    while trace is not None:
        code = trace.tb_frame.f_code
        if is_user_file(code.co_filename):
            found = code, trace.tb_lineno
        trace = trace.tb_next
    if found is None:
        return ""
    code, line = found
    texts = [text.strip() for text in linecache.getlines(code.co_filename)]
    if not 0 < line <= len(texts):
        return ""
    equal = texts[code.co_firstlineno - 1 : line].count(texts[line - 1])
    from hashlib import blake2b  # imported lazily, because it loads OpenSSL

    text = f"{code.co_qualname}\n{texts[line - 1]}\n{equal}"
    return blake2b(text.encode(), digest_size=8).hexdigest()[:LINE_DIGITS]


def _traceback_files(trace: TracebackType | None) -> Iterator[str]:
    """Yield the file of each frame of a traceback, innermost last."""
    while trace is not None:
        yield trace.tb_frame.f_code.co_filename
        trace = trace.tb_next


def line_of(file: str, line: int) -> str:
    """Return `file.py:12`, with the path relative to the current directory."""
    return f"{os.path.relpath(file)}:{line}"


def is_user_file(file: str) -> bool:
    """Return whether a file is the user's, that is, part of neither demi nor the standard library."""
    if file.startswith(_DEMI):
        return is_built_in(file)
    return not is_library(file)


def is_built_in(file: str) -> bool:
    """Return whether a file belongs to one of the targets that come with demi."""
    return file.startswith(_TARGETS)


def is_library(file: str) -> bool:
    """Return whether a file is standard library or generated code, such as a dataclass's `__init__`."""
    return file.startswith("<") or (file.startswith(_LIBRARY) and not file.startswith(_PACKAGES))
