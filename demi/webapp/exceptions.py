"""Find the exception behind a failed request, with the line of the application that raised it."""

from __future__ import annotations

import logging
import os
import re
import traceback
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from demi.core.errors import is_user_file
from demi.interpose.asyncio.serving import error_listeners
from demi.webapp.scenes.capture.call_sites import is_compiled_source

TEXT_MAX = 160
_FRAME = re.compile(r'File "([^"]+)", line (\d+)')
_EXCEPTION_LINE = re.compile(
    r"[\s|]*((?:\w+\.)*)(\w*(?:Error|Exception|Violation|Exist|Found)\b.*)"
)


def describe_exception(error: BaseException) -> str:
    """Return an exception and its place, as in `KeyError: 'name' (app/views.py:12)`."""
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    frames = [
        (frame.f_code.co_filename, line) for frame, line in traceback.walk_tb(error.__traceback__)
    ]
    # Werkzeug's message for a missing field names it only in debug mode.
    message = repr(error.args[0]) if isinstance(error, KeyError) and error.args else str(error)
    return _with_place(f"{type(error).__name__}: {message}", frames)


def exception_in_output(lines: Sequence[str]) -> str:
    """Return the last exception that a process printed, with its place if it is a Python traceback."""
    frames: list[tuple[str, int]] = []
    found = ""
    for line in lines:
        if "Traceback (most recent call last)" in line:
            frames = []
        elif frame := _FRAME.search(line):
            frames.append((frame[1], int(frame[2])))
        elif exception := _EXCEPTION_LINE.fullmatch(line):
            found = _with_place(exception[2], frames)
    return found


def _with_place(text: str, frames: Sequence[tuple[str, int]]) -> str:
    """Add the innermost frame of the project, or else that of an installed package."""
    foreign = [
        frame for frame in frames if is_user_file(frame[0]) and not is_compiled_source(frame[0])
    ]
    own = [frame for frame in foreign if "-packages/" not in frame[0]]
    text = " ".join(text.split())[:TEXT_MAX]
    for file, line in (own or foreign)[-1:]:
        name = re.sub(r".*(-packages|/demi-[^/]*(/\w+)?/api)/", "", file)
        return f"{text} ({os.path.relpath(name) if os.path.isabs(name) else name}:{line})"
    return text


@contextmanager
def collect_exceptions() -> Iterator[list[str]]:
    """Collect the exceptions that an in-process application lets through or logs.

    Frameworks catch a handler's exception and log it, often to a logger that does not propagate, so
    records are intercepted where they are made.
    """
    found: list[str] = []
    make_record = logging.getLogRecordFactory()

    def note(error: BaseException) -> None:
        """Record the description of an exception."""
        found.append(describe_exception(error))

    def noting_factory(*args: object, **options: object) -> logging.LogRecord:
        """Create a log record as usual, and record the exception attached to it, if any."""
        record = make_record(*args, **options)
        if isinstance(record.exc_info, tuple) and record.exc_info[1] is not None:
            note(record.exc_info[1])
        return record

    logging.setLogRecordFactory(noting_factory)
    error_listeners.append(note)
    try:
        yield found
    finally:
        error_listeners.remove(note)
        if logging.getLogRecordFactory() is noting_factory:
            logging.setLogRecordFactory(make_record)


_MISSING_VARIABLE = re.compile(
    r"(\w+)'?(?: is missing| not found\.|\n\s*[Ff]ield required)"
    r"|environment variable\W+([A-Z][A-Z\d_]+)\b|\b([A-Z][A-Z\d_]+)\W+environment variable"
    r"|KeyError: '([A-Z][A-Z\d_]+)'"
)


def find_variable_in(message: str) -> str:
    """Return the environment variable that an error message seems to miss, or ""."""
    match = _MISSING_VARIABLE.search(message)
    return "".join(match.groups("")) if match else ""
