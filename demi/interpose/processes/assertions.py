"""Read the assertions that programs make with the Antithesis SDK.

Outside of Antithesis, the SDK of every language writes one line of JSON for each assertion to the file that
an environment variable names. Some of them truncate that file when they start, so each time that it is
opened, the program gets a new file. Scripts, and programs in languages without an SDK, append the same lines
to a file in a folder that another variable names.
"""

from __future__ import annotations

import json
import os
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

from demi.core.errors import TargetError

OUTPUT_VARIABLE = "ANTITHESIS_SDK_LOCAL_OUTPUT"
OUTPUT_PATH = "/dev/demi-assertions"
"""The value of that variable in a program whose calls are intercepted. No such file exists."""
OUTPUT_FILE = "assertions.jsonl"
"""A value that asks for the assertions to be read, and is harmless in a black box."""
FOLDER_VARIABLE = "ANTITHESIS_OUTPUT_DIR"
FOLDER_FILE = "sdk.jsonl"
ALWAYS = "always"
SOMETIMES = "sometimes"
REACHABILITY = "reachability"
SHOWN_CHARACTERS = 200


class Assertion(NamedTuple):
    """One evaluation of an assertion."""

    node: str
    message: str
    kind: str
    """As the SDK calls it, such as `Always` or `Unreachable`."""
    place: str
    """The file and line, or "" if the SDK does not know them."""
    details: str

    def describe(self) -> str:
        """Return one line that says how the assertion has failed."""
        what = "was reached" if self.kind == "Unreachable" else "does not hold"
        return " ".join(
            filter(
                None, (f"'{self.message}' {what}", self.place and f"at {self.place}", self.details)
            )
        )


class AssertionStatus(NamedTuple):
    """The first Antithesis SDK assertion that has failed, if any, and whether a program has called
    `setup_complete`.
    """

    failure: Assertion | None
    is_set_up: bool


class AssertionLog:
    """Collects the assertions that the programs of all nodes report through the Antithesis SDK in one
    run.

    Attributes:
        goals: For each assertion that should be reached or be true at some time, whether it has been.
        failure: The first assertion that failed.
        is_set_up: Whether a program has called `setup_complete`.
    """

    __slots__ = ("_files", "failure", "goals", "is_set_up")

    def __init__(self) -> None:
        self.goals: dict[str, bool] = {}
        self.failure: Assertion | None = None
        self.is_set_up = False
        self._files: dict[str, dict[str, int]] = {}  # by node: how much of each file has been read

    def create_file(self, node: str, prefix: str) -> str:
        """Create an empty output file for a program of a node, and return its path."""
        path = f"{prefix}{len(self._files.get(node, ()))}"
        self._watch(node, path)
        return path

    def watch_folder(self, node: str, folder: Path) -> None:
        """Read the file to which a node's programs append assertions in this folder, from now on."""
        if (path := str(folder / FOLDER_FILE)) not in self._files.get(node, ()):
            self._watch(node, path)

    def _watch(self, node: str, path: str) -> None:
        """Create an empty file, and add it to those that are read for a node."""
        self._files.setdefault(node, {})[path] = 0
        with open(path, "wb"):
            os.chmod(path, 0o666)  # The program may run as another user.

    def read(self, node: str) -> Iterator[str]:
        """Take in a node's new output, and yield lines for its log. Raises TargetError if it is malformed."""
        files = self._files.get(node, {})
        for path, offset in files.items():
            size = os.stat(path).st_size if os.path.exists(path) else 0
            if size < offset:  # A script has overwritten the file.
                files[path] = 0
            if size <= files[path]:
                continue
            with open(path, "rb") as file:
                file.seek(files[path])
                data = file.read()
            complete = _complete_lines(data)
            files[path] += len(complete)
            for line in filter(bytes.strip, complete.splitlines()):
                try:
                    yield from self._take(node, json.loads(line))
                except (ValueError, KeyError, TypeError, AttributeError) as error:
                    raise TargetError(
                        f"{node} wrote a line to {OUTPUT_VARIABLE} that is not output of the SDK"
                        f" ({type(error).__name__}: {error})",
                        where=line.decode("utf-8", "replace")[:SHOWN_CHARACTERS],
                        remedy="write one JSON object per line, as the SDK does, and nothing else there",
                    ) from None

    def _take(self, node: str, record: dict[str, Any]) -> Iterator[str]:
        """Process one record of the SDK's output: the end of the setup, or an assertion.

        Yield log lines.
        """
        if record.get("antithesis_setup", {}).get("status") == "complete" and not self.is_set_up:
            self.is_set_up = True
            yield "the setup is complete"
        fields = record.get("antithesis_assert")
        if fields is None:
            return  # The SDK's version, guidance, or an event of the program's own.
        kind = fields["assert_type"]
        message = str(fields.get("message") or fields["id"])
        is_hit = fields["hit"]
        must_hit = fields["must_hit"]
        holds = fields["condition"]
        if kind not in (ALWAYS, SOMETIMES, REACHABILITY):
            raise ValueError(f"unknown assert_type {kind!r}")
        if must_hit:
            is_met = bool(is_hit and (holds or kind != SOMETIMES))
            self.goals[message] = self.goals.get(message, False) or is_met
        has_failed = not holds if kind == ALWAYS else kind == REACHABILITY and not must_hit
        if is_hit and has_failed and self.failure is None:
            details = json.dumps(fields["details"]) if fields.get("details") else ""
            display = fields.get("display_type") or ("Always" if kind == ALWAYS else "Unreachable")
            place = _place_of(fields.get("location") or {}, node)
            self.failure = Assertion(node, message, display, place, details[:SHOWN_CHARACTERS])
            yield f"assertion failed: {self.failure.describe()}"


def _complete_lines(data: bytes) -> bytes:
    """Return the data without a last line that is still being written. A whole JSON object is complete."""
    end = max(data.rfind(b"\n"), data.rfind(b"\r")) + 1
    try:
        return data if isinstance(json.loads(data[end:]), dict) else data[:end]
    except ValueError:
        return data[:end]


def _place_of(location: dict[str, Any], node: str) -> str:
    """Return a location as `file:line`, relative to the node's folder if it lies there."""
    file = str(location.get("file") or "").rpartition(f"/{node}/")[2].removeprefix("./")
    return f"{file}:{location.get('begin_line', 0)}" if file else ""
