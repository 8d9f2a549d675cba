"""Say why a program has ended, and what to do about one that did not start."""

from __future__ import annotations

import re
import shlex
from collections.abc import Sequence
from pathlib import Path

from demi.core.error_lines import OTHER_USER, find_first_error, refuses_root
from demi.core.errors import TargetError
from demi.interpose.processes.kernel.node import ProcessNode
from demi.interpose.processes.output.crash_reports import find_go_panic
from demi.interpose.processes.programs.program import INSTALLS, Server

_SIGNALS_OF_BAD_CODE = "SIGSEGV", "SIGILL", "SIGTRAP"
_MISSING_MODULE = re.compile(r"No module named|Cannot find (module|package)")
_MISSING_FILE = re.compile(rf"{_MISSING_MODULE.pattern}|was not found|no such file", re.I)
_JAVA_FRAME = re.compile(r"(\t|\\t)(at \S+\(.*\)|\.\.\. \d+ more)$")
_SHOWN_LINES = 5  # the output lines that are quoted when a program ends
_ABSENT = re.compile(r"(?:exec: |: )?([\w./+-]+): (?:command )?not found")  # the error of a shell
_NOT_LOADED = re.compile(
    r"can't open file|No module named|Cannot find module|Unable to access jarfile"
    r"|Could not find or load main class|loading shared libraries"
    r"|sh: (\d+: |line \d+: )?\S+: (command )?not found"
)
_NO_LIBRARY = re.compile(r"loading shared libraries: ([^\s:]+): cannot open")
_HINT_LIBRARY_PATH = (
    "install it, or name its folder, since your own variables are not passed on: "
    'demi.Server(..., environment={"LD_LIBRARY_PATH": "FOLDER"})'
)
_HINT_CLIENT = (
    "the client imports the file of the operations again, in a folder of its own; of your environment"
    ' variables it has only those that this file names, as in os.environ["NAME"]'
)


def exit_output(lines: Sequence[str]) -> str:
    """Return the output that says why a program ended. Go prints its reason above pages of stacks."""
    return find_go_panic(lines) or " / ".join(lines[-_SHOWN_LINES:]) or "no output"


def fatal_output(lines: Sequence[str]) -> str:
    """Return the first of some lines, which is fatal, with the first error among the others."""
    error = find_first_error(_without_frames(lines[1:]))
    return f"{lines[0]} ... {error}" if error else lines[0]


def error_output(lines: Sequence[str], start: int = 0) -> str:
    """Return a program's first error from the line `start` on, and its last lines.

    The last lines alone are often the end of a stack or of a crash report.
    """
    first = find_first_error(_without_frames(lines[start:]))
    last = exit_output(_without_frames(lines))
    return last if all(part in last for part in first.split(" / ")) else f"{first} ... {last}"


def _without_frames(lines: Sequence[str]) -> list[str]:
    return [line for line in lines if not _JAVA_FRAME.match(line)]


def refuse_unloaded_upgrade(name: str, last: str) -> None:
    """Raise TargetError if the last output of an upgraded program says that its code was not found."""
    if _NOT_LOADED.search(last):
        raise TargetError(
            f"the upgrade of {name} cannot be started",
            where=last,
            remedy="correct its upgrade=, or install what it lacks",
        )


def diagnose_start(server: Server, last: str) -> tuple[str, str]:
    """Return (reason, remedy) if a program's last output shows why it did not start, else empty strings."""
    if refuses_root(last) and not server.user:
        return "it refuses root", OTHER_USER
    if library := _NO_LIBRARY.search(last):
        return f"it does not find {library[1]}", _HINT_LIBRARY_PATH
    absent = _ABSENT.search(last)
    if absent:
        program = absent[1].rpartition("/")[2]
        return f"{program} is not installed", INSTALLS.get(program, "install it, or name its path")
    return "", ""


def advise_start(host: ProcessNode, server: Server, output: str, beside: Path) -> str:
    """Return those remedies that fit what a program did before it exited at its start."""
    has_succeeded = host.ended == "code 0"
    advice = []
    if server.image:
        return f"check that {server.image} starts in a container with the same command, variables and volumes"
    if host.runs_workload:
        return _HINT_CLIENT
    if has_succeeded and host.processes:
        return "it moved to the background, but a server must run in the foreground"
    if (
        _MISSING_FILE.search(output)
        and not server.folder
        and _names_file_in(beside, output, server)
    ):
        advice.append(
            'if it needs files that its command does not name, copy them: demi.Server(..., folder=".")'
        )
    command = server.command if isinstance(server.command, str) else shlex.join(server.command)
    command = command if len(command) <= 200 and "\n" not in command else "COMMAND"
    if "a terminal" in host.lacks and not find_first_error([output]):
        advice.append(f"try starting it by hand without a terminal (setsid {command} < /dev/null)")
    else:
        advice.append(f"try starting it by hand ({command})")
    if host.denied:
        advice.append("if it runs there, switch off what it asked for in its settings")
    elif host.ended in _SIGNALS_OF_BAD_CODE:
        advice.append("if it runs there, search with --no-coverage, which sets no breakpoints")
    if has_succeeded and not server.ends:
        advice.append("if it is meant to exit, pass ends=True")
    return "; ".join(advice)


def _names_file_in(folder: Path, output: str, server: Server) -> bool:
    """Return whether some output may name an entry of a folder that the server's command does not name."""
    if _MISSING_MODULE.search(output):  # It may lie deeper, as in `src`, or have an alias.
        return True
    words = {*re.findall(r"[\w-]+", output)}
    entries = (entry for entry in folder.glob("*") if entry.name not in server.words)
    return any(entry.name.lstrip(".").partition(".")[0] in words for entry in entries)
