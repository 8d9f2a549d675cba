"""Collect what the programs of a node print, and read fields and operations from it.

This is how demi observes a program in any language. Patterns find fields in its lines, and an operation
of a client ends with a line of JSON or with the exit of its command.
"""

from __future__ import annotations

import json
import re
from collections import deque
from collections.abc import Mapping
from typing import Any

from demi.core.world import Reply
from demi.history.operations import FAIL, INFO, OK, Journal
from demi.interpose.processes.programs.program import Server


def _parse_result(text: str) -> object:
    """Return a command's output as the result of its operation: parsed JSON, the text, or None if empty."""
    try:
        return json.loads(text) if text else None
    except ValueError:
        return text


def without_via(args: object) -> object:
    """Return an input's arguments without `via`, which chooses the server and is not part of the value."""
    if not isinstance(args, Mapping):
        return args
    return {name: value for name, value in args.items() if name != "via"}


class NodeOutput:
    """The output of a node's programs since the node started.

    Attributes:
        lines: All printed lines.
        fields: What the patterns of `Server.shows` have matched, by name.
        fatal: Whether a line has matched `Server.fatal`.
        fatal_line: The first of those lines.
        journal: The operations of the node as a client.
        replies: The successes and failures that a long-running client has reported.
    """

    __slots__ = (
        "_commands",
        "_fatal",
        "_open",
        "_patterns",
        "fatal",
        "fatal_line",
        "fields",
        "journal",
        "lines",
        "replies",
    )

    def __init__(self, server: Server) -> None:
        """Start with no output, and compile the server's `shows` and `fatal` patterns, which are matched
        against printed lines.
        """
        self.lines: list[str] = []
        self.journal = Journal()
        self.replies: list[Reply] = []
        self.fields: dict[str, object] = dict.fromkeys(server.shows)
        self.fatal = False
        self.fatal_line = ""
        self._patterns = {name: re.compile(pattern) for name, pattern in server.shows.items()}
        self._fatal = [re.compile(pattern) for pattern in server.fatal_patterns]
        # The main program's pending operations, oldest first, with None for a set-up step.
        self._open: deque[str | None] = deque()
        # The operation and the output of each running command.
        self._commands: dict[int, tuple[str, list[str]]] = {}

    def takes(self, line: str, process: int, answer: bool = True) -> None:
        """Record a line that a process printed; `answer` is true for stdout and false for stderr."""
        self.lines.append(line)
        if process in self._commands:
            if answer:
                self._commands[process][1].append(line)
        elif self._open and line.startswith("{"):
            self._complete_from_json(line)
        for name, pattern in self._patterns.items():
            found = pattern.search(line)
            if found is not None:
                groups = found.groups()
                self.fields[name] = groups if len(groups) > 1 else groups[0] if groups else line
        if self._fatal and not self.fatal and any(pattern.search(line) for pattern in self._fatal):
            self.fatal = True
            self.fatal_line = line

    def begins(self, label: str | None, args: Any, process: int | None) -> None:
        """Record the start of an operation, in its own `process` or, for None, in the main program.

        Without a label it is a set-up step, whose response is passed over.
        """
        if label is None:
            if process is None:
                self._open.append(None)
            return
        args = args if isinstance(args, Mapping) else {}
        rest = {name: value for name, value in args.items() if name != "key"}
        value = [*rest.values()] if len(rest) > 1 else next(iter(rest.values()), None)
        name = f"{len(self.journal.events)}" if self.journal.busy else ""
        self.journal.invoke(label, value, key=args.get("key"), process=name)
        if process is None:
            self._open.append(name)
        else:
            self._commands[process] = name, []

    def ends(self, process: int, status: int) -> None:
        """Complete the operation of a command: with its output, or as unknown if `status` is not 0."""
        name, lines = self._commands.pop(process, ("", None))
        if lines is None:
            return
        if status:
            self.journal.info(process=name)
        else:
            self.journal.ok(_parse_result("\n".join(lines)), process=name)

    def _complete_from_json(self, line: str) -> None:
        """End the oldest operation if the line is `{"ok": VALUE}`, `{"fail": WHY}` or `{"info": WHY}`."""
        try:
            answer = json.loads(line)
        except ValueError:
            return
        kinds = [kind for kind in (OK, FAIL, INFO) if kind in answer]
        if len(kinds) != 1:
            return
        name = self._open.popleft()
        if name is None:
            return
        if kinds[0] == OK:
            self.journal.ok(answer[OK], process=name)
        else:
            getattr(self.journal, kinds[0])(process=name)
        operation = self.journal.events[-1].f
        if kinds[0] == OK:
            self.replies.append(Reply(operation, True))
        elif kinds[0] == FAIL:
            cause = str(answer.get("cause", ""))
            self.replies.append(Reply(operation, False, str(answer[FAIL]), cause))

    def shown(self) -> dict[str, object]:
        """Return the node's default state for invariants: the values captured by its `shows` patterns, or
        without any its last output line, and its history of operations.
        """
        last = {} if self.fields else {"says": self.lines[-1] if self.lines else ""}
        return {**self.fields, **last, "history": self.journal.events}
