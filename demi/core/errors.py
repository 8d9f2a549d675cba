"""Errors that end a command, each with its place, its remedy and its exit code; and the user's line for them.

An error is a fact for a person, so it carries *what*, *where* and *what to do next*
as data, and the command line only lays them out.  Nothing here prints.

An argument of the wrong type is noticed inside demi, but its author can only change the line that passed it;
so an error names the nearest caller that is neither demi's nor the standard library's.  The targets that demi
ships count as users.
"""

from __future__ import annotations

import errno
import linecache
import os
import sys
from collections.abc import Callable, Iterable, Iterator
from enum import IntEnum, StrEnum
from types import FrameType, TracebackType


class ExitCode(IntEnum):
    """What the process returns; one table for every command."""

    OK = 0  # nothing violated within the budget
    VIOLATION = 1
    USAGE = 2  # usage, configuration, target or trace file error
    INTERNAL = 3
    DIVERGED = 4  # replay diverged, or the target is nondeterministic
    NOTHING = 5  # nothing ran, or a required completeness was not reached
    INTERRUPTED = 130
    CLOSED = 141  # whoever read the output has closed it, as in `demi view TRACE | head`


class Verdicts(StrEnum):
    """How a command ended, for programs: the key `outcome` of its summary.

    No other word comes without a change of the schema; `verdict` is for people.
    """

    VIOLATED = "violated"  # something is broken, or does not hold
    NOT_FOUND = "not found"  # no violation within the budget or the bounds, which is no proof
    HOLDS = "holds"  # all that was asked about was covered
    DIVERGED = "diverged"  # a run does not repeat
    UNKNOWN = "unknown"  # nothing ran, or there is no answer
    INTERRUPTED = "interrupted"
    ERROR = "error"
    DONE = "done"  # nothing was asked that could fail


_OF_CODES: dict[int, Verdicts] = {
    ExitCode.OK: Verdicts.DONE, ExitCode.VIOLATION: Verdicts.VIOLATED, ExitCode.USAGE: Verdicts.ERROR,
    ExitCode.INTERNAL: Verdicts.ERROR, ExitCode.DIVERGED: Verdicts.DIVERGED,
    ExitCode.NOTHING: Verdicts.UNKNOWN, ExitCode.INTERRUPTED: Verdicts.INTERRUPTED,
}  # fmt: skip
_OF_VERDICTS = {
    "not found": Verdicts.NOT_FOUND, "not found within the budget": Verdicts.NOT_FOUND,
    "violated": Verdicts.VIOLATED, "diverged": Verdicts.DIVERGED, "interrupted": Verdicts.INTERRUPTED,
    "holds": Verdicts.HOLDS, "inductive": Verdicts.HOLDS, "possible": Verdicts.HOLDS,
    "repeatable": Verdicts.HOLDS,
}  # fmt: skip


def outcome_of(verdict: str, code: int, complete: bool = False) -> Verdicts:
    """The word for a verdict and an exit code.  complete: did a search cover all that was asked?"""
    if code in (ExitCode.OK, ExitCode.VIOLATION):  # `--expect` exchanges these two
        if verdict == "exhausted":
            return Verdicts.HOLDS if complete else Verdicts.NOT_FOUND
        if verdict in _OF_VERDICTS:
            return _OF_VERDICTS[verdict]
    return _OF_CODES.get(code, Verdicts.ERROR)


class DemiError(Exception):
    """A clear end: `what` is wrong, `where` (file, line, event; may be empty), `remedy` (next step).

    A remedy that takes work to find may be given as a function, called when somebody reads it.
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
        return self._remedy if isinstance(self._remedy, str) else self._remedy()

    def __str__(self) -> str:
        place = f"{self.where}: " if self.where else ""
        advice = f" ({self.remedy})" if self.remedy else ""
        return f"{place}{self.what}{advice}"

    def __reduce__(self) -> tuple[object, ...]:  # crosses process borders from fuzz workers
        return (_rebuild, (type(self), self.what, self.where, self.remedy))


def _rebuild(kind: type[DemiError], what: str, where: str, remedy: str) -> DemiError:
    return kind(what, where=where, remedy=remedy)


class UsageError(DemiError):
    """The command line or the configuration asks for something that does not exist."""

    exit_code = ExitCode.USAGE


class EngineGone(DemiError):
    """The machines that did the tasks of a search no longer answer; what the search had found counts."""

    exit_code = ExitCode.USAGE


class TargetError(DemiError):
    """A target cannot be loaded, configured or built."""

    exit_code = ExitCode.USAGE


class TargetLoadError(TargetError):
    """A target cannot be loaded. Subclasses tell the reasons apart, but JSON output does not."""

    @property
    def kind(self) -> str:
        """The name that released versions print for all of these errors."""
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
    """The system under test broke the rules of its adapter (sent to nobody, mutated a message...)."""

    exit_code = ExitCode.USAGE


class TraceError(DemiError):
    """A trace file cannot be read: truncated inside a line, corrupt, foreign or hostile.

    reader: the command of demi that reads the file, where that is another one.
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
        if error.errno is None and os.strerror(errno.ENOSPC) in str(error):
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


class DivergenceError(DemiError):
    """A replay did something else than the record, or two equal runs differed."""

    exit_code = ExitCode.DIVERGED


class NothingTested(UserWarning):
    """A recorded run says nothing of today's code, as most of its events can no longer happen.

    Under pytest it is an error: a regression test that tests nothing must not pass.
    """


MISSING = "check the name, install it with pip, or run in the environment that has it"
"""What to do about a module that cannot be imported."""

LISTED_MAX = 8  # names beside the nearest one


def nearest(word: str, known: Iterable[str]) -> str:
    """`did you mean X? known: ...` for unknown words; many are listed only where none is near."""
    import difflib  # slow to import, and few commands end in an unknown word

    known = list(known)
    if not known:
        return "there is none"
    close = difflib.get_close_matches(word, known, n=1)
    listing = "known: " + ", ".join(sorted(known))
    if close and len(known) > LISTED_MAX:
        return f"did you mean {close[0]!r}?"
    return f"did you mean {close[0]!r}? {listing}" if close else listing


_KEYWORD = r"([\w.]+)\(\) got an unexpected keyword argument '(\w+)'"


def meant_keyword(error: BaseException) -> str:
    """`nearest` for the TypeError of a keyword that a function lacks; "" for other errors.

    The error only names the function, so it is looked for where it was called, then in demi's modules.
    """
    import inspect
    import re
    import traceback

    said = re.match(_KEYWORD, str(error.args[0])) if error.args else None
    if said is None:
        return ""
    (first, *rest), word = said[1].split("."), said[2]
    callers = [frame.f_globals for frame, _ in traceback.walk_tb(error.__traceback__)][-1:]
    own = [vars(sys.modules[name]) for name in sorted(sys.modules) if name.startswith("demi.")]
    for names in (*callers, *own):
        found = names.get(first)
        for part in rest:
            found = getattr(found, part, None)
        if inspect.isfunction(found):
            taken = inspect.signature(found).parameters.values()
            known = [
                one.name for one in taken
                if one.kind in (one.POSITIONAL_OR_KEYWORD, one.KEYWORD_ONLY) and one.name != "self"
            ]  # fmt: skip
            if known and word not in known:
                return nearest(next((one for one in known if one.startswith(word)), word), known)
    return ""


_DEMI = os.path.dirname(os.path.dirname(os.path.abspath(__file__))) + os.sep
_COMMANDS = os.path.join(_DEMI, "cli") + os.sep
_TARGETS = os.path.join(_DEMI, "targets") + os.sep
_LIBRARY = os.path.dirname(os.__file__) + os.sep
_PACKAGES = os.path.join(_LIBRARY, "site-packages") + os.sep


def user_frame() -> FrameType | None:
    """The frame of the nearest caller in the user's code; None where demi was called by nobody else."""
    frame: FrameType | None = sys._getframe(1)
    while frame is not None and not is_users(frame.f_code.co_filename):
        if frame.f_code.co_filename.startswith(_COMMANDS):
            return None  # behind it are the packages that read the command line
        frame = frame.f_back
    return frame


def user_line() -> str:
    """`file.py:12` of the nearest caller in the user's code, relative to the current folder; or ""."""
    frame = user_frame()
    if frame is None:
        return ""
    return line_of(frame.f_code.co_filename, frame.f_lineno)


def raised_by_user(error: BaseException) -> bool:
    """Did the user's code raise this, or call demi in a way that demi refused?"""
    users = [is_users(file) for file in _files(error.__traceback__) if not _is_library(file)]
    return bool(users) and (users[-1] or (isinstance(error, DemiError) and any(users)))


def raised_at(error: BaseException) -> str:
    """` (KeyError at file.py:12)`: the type of an exception and the innermost line of the user's code that it
    passed; "" where it passed none.
    """
    found, trace = "", error.__traceback__
    while trace is not None:
        file = trace.tb_frame.f_code.co_filename
        if is_users(file):
            found = line_of(file, trace.tb_lineno)
        trace = trace.tb_next
    return f" ({type(error).__name__} at {found})" if found else ""


def raised_line(error: BaseException) -> str:
    """The text of the innermost line of the user's code that an exception passed; "" where none is known."""
    found, trace = "", error.__traceback__
    while trace is not None:
        file = trace.tb_frame.f_code.co_filename
        if is_users(file):
            found = linecache.getline(file, trace.tb_lineno).strip()
        trace = trace.tb_next
    return found.removeprefix("assert ")


LINE_DIGITS = 4  # of the digest: two lines of one function that raise the same are told apart


def line_mark(error: BaseException) -> str:
    """A short digest of the innermost line of the user's code that an exception passed; "" without one.

    It is made of the function's name, the text of the line and how many equal lines are above it in that
    function, so edits elsewhere do not change it.
    """
    found, trace = None, error.__traceback__
    while trace is not None:
        code = trace.tb_frame.f_code
        if is_users(code.co_filename):
            found = code, trace.tb_lineno
        trace = trace.tb_next
    if found is None:
        return ""
    code, line = found
    texts = [text.strip() for text in linecache.getlines(code.co_filename)]
    if not 0 < line <= len(texts):
        return ""
    equal = texts[code.co_firstlineno - 1 : line].count(texts[line - 1])
    from hashlib import blake2b  # it loads OpenSSL, which takes longer than the help of a command

    text = f"{code.co_qualname}\n{texts[line - 1]}\n{equal}"
    return blake2b(text.encode(), digest_size=8).hexdigest()[:LINE_DIGITS]


def _files(trace: TracebackType | None) -> Iterator[str]:
    """The files of a traceback, the innermost last."""
    while trace is not None:
        yield trace.tb_frame.f_code.co_filename
        trace = trace.tb_next


def line_of(file: str, line: int) -> str:
    """`file.py:12`, relative to the current folder."""
    return f"{os.path.relpath(file)}:{line}"


def is_users(file: str) -> bool:
    """Is this file neither demi's nor the standard library's?"""
    if file.startswith(_DEMI):
        return file.startswith(_TARGETS)
    return not _is_library(file)


def _is_library(file: str) -> bool:
    """The standard library, or generated code, such as the `__init__` of a dataclass."""
    return file.startswith("<") or (file.startswith(_LIBRARY) and not file.startswith(_PACKAGES))
