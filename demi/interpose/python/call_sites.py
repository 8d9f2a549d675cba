"""Locate errors in the user's program, and describe the exceptions of its handlers.

Users can change neither demi nor the standard library, so a call site is the innermost frame that
belongs to neither.
"""

from __future__ import annotations

import functools
import os
import re
import sys
import traceback
import types
from collections.abc import Iterable
from types import TracebackType
from typing import Any

from demi.core.errors import ContractError, line_mark
from demi.core.invariant import Failure

_is_runtime_file = re.compile(r"[/\\]demi[/\\](interpose|machine)[/\\]").search
_LIBRARY = os.path.dirname(os.__file__) + os.sep
_PACKAGES = os.path.join(_LIBRARY, "site-packages")
REMEDIES = {
    "socket": (
        "a module that was imported too early created it; give the program's name as a string, "
        "so that demi imports it"
    ),
    "subprocess": "child processes are not supported here; run without them, or use demi.processes",
    "thread": (
        "pass threads=True to demi.services, or run the program under demi.programs, "
        "which imports it by name"
    ),
    "file": (
        "reading a real file would make the run depend on this machine; pass its content to"
        " the program, or list its path in files="
    ),
    "clock": "the module was imported too early: add its package to packages=",
}


class EscapeError(ContractError):
    """The program has reached something real, such as a socket or a child process."""


class MissingError(EscapeError, AttributeError):
    """A replacement lacks an attribute that the real module has. `hasattr` returns False."""


def call_site(depth: int = 1) -> str:
    """Return the innermost caller in the program as `module.function:line`, without any path.

    A function of the standard library is named only if no code of the program is on the stack.
    """
    return place_in_program(sys._getframe(depth))


def place_in_program(frame: types.FrameType | None) -> str:
    """Return the call site for the stack that ends in a frame; see `call_site`."""
    nearest = None
    while frame is not None:
        file = frame.f_code.co_filename
        if _is_runtime_file(file):
            if nearest is not None:
                break  # this frame and its callers are the runtime itself
        elif not file.startswith("<frozen"):
            nearest = nearest or frame
            if _in_program(file):
                return site_of(frame)
        frame = frame.f_back
    return site_of(nearest) if nearest is not None else "?:0"


def importing_modules(frames: Iterable[types.FrameType] | None = None) -> list[str]:
    """Return the modules whose top-level code is among some frames, by default those of the running
    simulated thread or import. The innermost comes first.
    """
    if frames is None:
        frames = (frame for frame, _ in traceback.walk_stack(sys._getframe(1)))
    found = []
    for frame in frames:
        if frame.f_code.co_qualname == "Image._load":
            break  # Its callers belong to demi and to the target.
        if frame.f_code.co_name == "<module>":
            found.append(str(frame.f_globals.get("__name__", "")))
    return found


def application_stack(most: int = 6) -> tuple[str, ...]:
    """Return the innermost frames of the user's own code on the stack, as `relative/file.py:12 function`.

    Installed packages are skipped too, so the result may be empty.
    """
    frame: types.FrameType | None = sys._getframe(1)
    folder = os.getcwd()
    frames = list[str]()
    while frame is not None and len(frames) < most:
        if file := _application_file(frame.f_code.co_filename, folder):
            frames.append(f"{file}:{frame.f_lineno} {frame.f_code.co_name}")
        elif frame.f_code.co_name in _RUNS_PROGRAM and _is_runtime_file(frame.f_code.co_filename):
            break
        frame = frame.f_back
    return tuple(frames)


_RUNS_PROGRAM = {"drain", "call_now", "run"}
"""Functions of the runtimes below which the stack belongs to demi and to its caller."""


@functools.lru_cache(maxsize=4096)
def _application_file(file: str, folder: str) -> str:
    """Return the path of one of the user's own files relative to a folder, or "" for other files."""
    installed = f"{os.sep}site-packages{os.sep}" in file or f"{os.sep}dist-packages{os.sep}" in file
    if installed or file.startswith("<") or not _in_program(file):
        return ""
    return os.path.relpath(file, folder)


def first_in_program(frame: types.FrameType) -> types.FrameType:
    """Return the outermost caller of a frame that belongs to the program."""
    first = frame
    caller = frame.f_back
    while caller is not None:
        if _in_program(caller.f_code.co_filename):
            first = caller
        caller = caller.f_back
    return first


def is_in_program(frame: types.FrameType | None) -> bool:
    """Return whether a frame or one of its callers belongs to the program."""
    return frame is not None and _in_program(first_in_program(frame).f_code.co_filename)


def _in_program(file: str) -> bool:
    """Return whether a file belongs to neither demi's runtimes nor the standard library."""
    library = file.startswith(("<frozen", _LIBRARY)) and not file.startswith(_PACKAGES)
    return not library and not _is_runtime_file(file)


def site_of(frame: types.FrameType) -> str:
    """Return `module.function:line` of a frame."""
    module = str(frame.f_globals.get("__name__", "?")).removeprefix("demi_target_")
    return f"{module}.{frame.f_code.co_qualname}:{frame.f_lineno}"


def escape(kind: str, what: str, *, remedy: str = "") -> EscapeError:
    """Return the error for reaching a real socket, subprocess, thread, file or clock."""
    return EscapeError(
        f"the program tried to use a real {kind}, which is outside the simulation: {what}",
        where=call_site(2),
        remedy=remedy or REMEDIES[kind],
    )


MAX_ERROR_LENGTH = 200  # characters of an exception's text that a trace keeps
_ADDRESS = re.compile(r"0x[0-9a-fA-F]{6,}")  # differs from process to process


def without_addresses(text: str) -> str:
    """Remove memory addresses from a text, so that it is the same in every process."""
    return _ADDRESS.sub("0x...", text) if "0x" in text else text


def failure_of(node: str, error: BaseException) -> Failure:
    """Describe an exception of a node's handler by the function that raised it.

    Raises MissingError if the program is right and one of demi's replacements is incomplete.
    """
    where = place_of(error.__traceback__)
    lacking = _missing_stdlib_attribute(error)
    if lacking:
        remedy = "demi does not simulate this yet; please report what you need it for"
        raise MissingError(f"{lacking} is not supported", where=where, remedy=remedy) from error
    function = where.rsplit(":", 1)[0].rsplit(".", 1)[-1]
    text = without_addresses(" ".join(_text_of(error).split()))[:MAX_ERROR_LENGTH]
    return Failure(node, type(error).__name__, where, text, function, line_mark(error))


def _missing_stdlib_attribute(error: BaseException) -> str:
    """Return the name of a missing attribute that the real standard library has, or ""."""
    if not isinstance(error, AttributeError) or isinstance(error, MissingError) or not error.name:
        return ""
    owner: Any = error.obj
    if isinstance(owner, types.ModuleType):
        real = sys.modules.get(owner.__name__)
        known = owner.__name__.partition(".")[0] in sys.stdlib_module_names
        return f"{owner.__name__}.{error.name}" if known and hasattr(real, error.name) else ""
    kinds = (owner if isinstance(owner, type) else type(owner)).__mro__
    if any(error.name in vars(kind) for kind in kinds):
        return ""  # it is declared, but has no value yet
    for kind in kinds:
        module = kind.__module__
        name = kind.__qualname__
        known = module.partition(".")[0] in sys.stdlib_module_names
        real = getattr(sys.modules.get(module), name, None) if known else None
        if isinstance(real, type) and any(error.name in vars(base) for base in real.__mro__):
            return f"{module}.{name}.{error.name}"  # `vars` leaves out those of `type`
    return ""


def place_of(trace: TracebackType | None) -> str:
    """Return the innermost frame of the program in a traceback as `Class.function:line`."""
    last = inner = trace
    while trace is not None:
        inner = trace
        if _in_program(trace.tb_frame.f_code.co_filename):
            last = trace
        trace = trace.tb_next
    if last is not None and not _in_program(last.tb_frame.f_code.co_filename):
        last = inner
    if last is None:
        return "?:0"
    return f"{last.tb_frame.f_code.co_qualname}:{last.tb_lineno}"


def _text_of(error: BaseException) -> str:
    """Return `str(error)`, or a placeholder if that itself raises."""
    try:
        return str(error)
    except Exception as second:
        return f"(its text raised {type(second).__name__})"


def is_under(name: str, roots: Iterable[str]) -> bool:
    """Return whether a dotted module name is one of `roots` or inside one of them."""
    return any(name == root or name.startswith(root + ".") for root in roots)
