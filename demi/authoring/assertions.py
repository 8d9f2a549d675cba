"""Make the assertions of the Antithesis SDK properties of a target of processes."""

from __future__ import annotations

import ast
import mmap
import os
from collections.abc import Iterable, Iterator, Sequence
from functools import cache
from pathlib import Path
from typing import Any

from demi.core.invariant import Detail, Memory, View
from demi.interpose.processes.assertions import FOLDER_VARIABLE, OUTPUT_VARIABLE, AssertionStatus
from demi.interpose.processes.programs.containers import files_of_image, find_program
from demi.interpose.processes.programs.program import Server
from demi.interpose.processes.programs.project_files import with_imports

SETUP_COMPLETE = "setup_complete"
"""The condition, for `demi.Wait`, that a program has called the SDK's function of this name."""
MAX_SETUP_SECONDS = 300
_COMPARISONS = "greater_than", "greater_than_or_equal_to", "less_than", "less_than_or_equal_to"
_MESSAGE_POSITIONS = {
    "reachable": 0,
    **dict.fromkeys(("always", "sometimes", "always_some", "sometimes_all"), 1),
    **{f"{kind}_{name}": 2 for kind in ("always", "sometimes") for name in _COMPARISONS},
}
"""The assertions of Python's SDK that must be reached, each with the position of its message."""


class Assertions:
    """The invariant that no Antithesis `always` assertion is false and no `unreachable` one is reached."""

    name = "assertion"
    doc = "The assertions that the programs make with the Antithesis SDK hold."

    def start(self) -> Memory:
        """Return the initial memory, which is None because this invariant keeps none."""
        return None

    def check(self, view: View, memory: Memory) -> tuple[Memory, Detail | None]:
        """Report the first SDK assertion that a program has failed, if there is one."""
        view.ask_every_step()  # An assertion can fail without a change in what a node shows.
        failure = _status_of(view).failure
        if failure is None:
            return None, None
        return None, Detail((failure.node,), failure.describe(), failure.message)


def is_set_up(view: View) -> bool:
    """Return whether a program has called `setup_complete`."""
    return _status_of(view).is_set_up


def _status_of(view: Any) -> AssertionStatus:
    """Return what the programs' SDK assertions have reported so far in this run."""
    status: AssertionStatus = view.assertion_status()
    return status


def files_of(server: Server, beside: Path) -> list[Path]:
    """Return the files that a server's command names, with the modules beside them that they import."""
    if server.image:
        root = files_of_image(server)
        paths = (
            find_program(root, server, f"{start}{word}")
            for word in server.words
            for start in ("", "./")
        )
        return [Path(root.find(path)) for path in dict.fromkeys(paths) if path]
    named = [word for word in server.words if os.path.isfile(beside / word)]
    relative = (name for word in named if word[0] != "/" for name in with_imports(beside, word))
    return [
        *(Path(word) for word in named if word[0] == "/"),
        *(beside / name for name in relative),
    ]


def uses_sdk(server: Server, files: Sequence[Path]) -> bool:
    """Return whether a server's environment asks for the SDK's output, or one of its files has the SDK."""
    variables = OUTPUT_VARIABLE, FOLDER_VARIABLE
    markers = *map(str.encode, variables), b"import antithesis", b"from antithesis"
    return any(variable in server.environment for variable in variables) or any(
        _contains(file, *markers) for file in files
    )


def announces_setup(files: Iterable[Path]) -> bool:
    """Return whether a script calls `setup_complete`, or a compiled program still has that function."""
    return any(_contains(file, b"setup_complete(", b"antithesis_setup") for file in files)


@cache
def _contains(file: Path, *markers: bytes) -> bool:
    """Return whether a file contains any of the byte strings. An unreadable file does not."""
    try:
        with file.open("rb") as opened, mmap.mmap(opened.fileno(), 0, prot=mmap.PROT_READ) as data:
            return any(data.find(marker) >= 0 for marker in markers)
    except OSError, ValueError:  # It is unreadable or empty.
        return False


def declared_assertions(files: Iterable[Path]) -> Iterator[str]:
    """Yield the messages of the assertions in Python files that should be reached.

    Python's SDK says nothing of an assertion that never runs, which would then look as if it had passed.
    """
    for file in files:
        if file.suffix not in (".py", "") or not _contains(file, b"antithesis"):
            continue
        try:
            tree = ast.parse(file.read_bytes())
        except SyntaxError, ValueError:
            continue
        for call in (node for node in ast.walk(tree) if isinstance(node, ast.Call)):
            position = _MESSAGE_POSITIONS.get(ast.unparse(call.func).rpartition(".")[2])
            if position is None:
                continue
            named = (keyword.value for keyword in call.keywords if keyword.arg == "message")
            message = next(named, call.args[position] if position < len(call.args) else None)
            if isinstance(message, ast.Constant) and isinstance(message.value, str):
                yield message.value
