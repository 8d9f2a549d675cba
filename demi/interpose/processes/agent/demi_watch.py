"""Report the visits of some lines in a Python process under test, for `demi watch --line`.

Like `demi_pdb.py`, which starts it, this file runs in the program's own interpreter from Python 3.8 on, and
imports nothing new. The other side is `demi/debugger/line_watch/python.py`.
"""

from __future__ import annotations

import builtins
import os

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from types import CodeType, FrameType
    from typing import Any

MAX_FOLLOWED = 16
CALLERS = 4
_CONTAINERS = dict, list, tuple, set, frozenset, str, bytes, bytearray


class SideEffect(Exception):
    """An expression would change the program."""


class Guards:
    """The operations that `read_only.py` puts into an expression."""

    @staticmethod
    def function(name: str) -> Any:
        return getattr(builtins, name)  # The program may have its own `max`.

    @staticmethod
    def method(owner: object, name: str) -> Any:
        for kind in _CONTAINERS:
            if isinstance(owner, kind):
                return getattr(kind, name).__get__(owner)
        raise SideEffect(f"it calls {name} of a {type(owner).__name__}")

    @staticmethod
    def item(owner: Any, key: object) -> object:
        if isinstance(owner, dict) and hasattr(owner, "default_factory") and key not in owner:
            raise KeyError(key)  # A defaultdict would add it.
        return owner[key]

    @staticmethod
    def reusable(value: object) -> object:
        if hasattr(type(value), "__next__"):
            raise SideEffect(f"it uses up a {type(value).__name__}")
        return value

    @staticmethod
    def private(owner: object, name: str) -> object:
        """Read an attribute whose name Python has prefixed with that of a class."""
        for kind in type(owner).__mro__:
            mangled = f"_{kind.__name__.lstrip('_')}{name}"
            if hasattr(owner, mangled):
                return getattr(owner, mangled)
        return getattr(owner, name)


class Expression:
    """A compiled expression, with the variables and attributes that it names."""

    def __init__(self, source: str, variables: list[str], attributes: list[str]) -> None:
        self._code = compile(source, "<watch>", "eval")
        self.variables, self.attributes = variables, attributes

    def evaluate(
        self, own: dict[str, Any], shared: dict[str, Any], show: Callable[[object], str] = repr
    ) -> tuple[str, str]:
        """Return the value in a scope of locals and globals, and the `Problem` if there is none."""
        scope = {name: shared[name] for name in self.variables if name in shared}
        scope.update({name: own[name] for name in self.variables if name in own}, _demi=Guards)
        try:
            return show(eval(self._code, scope)), ""
        except SideEffect as error:
            return str(error), "changes"
        except Exception as error:
            return f"{type(error).__name__}: {error}", "failed"


class Followed:
    """An expression in the scope in which it was found, with its last value."""

    def __init__(self, expression: Expression, frame: FrameType) -> None:
        self._expression, self._shared = expression, frame.f_globals
        own = frame.f_locals
        names = [name for name in expression.variables if name in own and own is not self._shared]
        # The owner of an attribute stays the same, while a plain variable is read from its frame.
        self._frame = frame if names and not expression.attributes else None
        self._own = {name: own[name] for name in names}
        self.identity = [id(frame)] if self._frame else [id(own[name]) for name in names]
        self.value = self.read()

    def read(self) -> tuple[str, str]:
        own = self._frame.f_locals if self._frame else self._own
        return self._expression.evaluate(own, self._shared)


class Watcher:
    """Traces the functions that have the wanted lines, or that name a followed field.

    Args:
        request: Sends a request to demi.
        is_wanted: Returns whether a path may be the wanted file.
        is_armed: Its first byte says whether to report anything yet.
    """

    def __init__(
        self, request: Callable[[str, str], str], is_wanted: Callable[[str], bool], is_armed: bytes
    ) -> None:
        self._request, self._is_wanted, self._is_armed = request, is_wanted, is_armed
        condition, expressions, self._follows_writes = eval(request("task", ""))
        self._condition = Expression(*condition) if condition else None
        self._expressions = [Expression(*one) for one in expressions]
        self._files: dict[str, tuple[set[int], list[str] | None]] = {}
        self._folder = os.getcwd()
        self._followed: list[Followed] = []
        self._writers: dict[CodeType, bool] = {}
        self._last_stack: list[tuple[CodeType, int]] = []

    def on_call(self, frame: FrameType) -> Any:
        """Return the trace function for a new frame, or None."""
        code = frame.f_code
        if code.co_filename not in self._files:
            self._files[code.co_filename] = self._ask_for_lines(code.co_filename)
        names = self._files[code.co_filename][1]
        if self._follows_writes and self._may_write(code):
            self._report_changes()
            return self._on_event
        return self._on_event if names is None or code.co_name in names else None

    def _ask_for_lines(self, file: str) -> tuple[set[int], list[str] | None]:
        if not self._is_wanted(file):
            return set(), []
        path = os.path.normpath(os.path.join(self._folder, file))
        ranges, names = eval(self._request("file", path))
        return {line for first, last in ranges for line in range(first, last + 1)}, names

    def _may_write(self, code: CodeType) -> bool:
        """Return whether a function names the followed field, perhaps as a private one."""
        if code not in self._writers:
            expression = self._expressions[0]
            wanted = expression.attributes or expression.variables
            private = tuple(name for name in wanted if name.startswith("__"))
            names = *code.co_names, *code.co_freevars
            self._writers[code] = any(name in wanted or name.endswith(private) for name in names)
        return self._writers[code]

    def _on_event(self, frame: FrameType, event: str, argument: object) -> Any:
        if self._followed:
            self._report_changes()
        lines = self._files[frame.f_code.co_filename][0]
        if event == "line" and frame.f_lineno in lines and self._is_armed[0]:
            self._visit(frame)
        if self._followed:
            self._note_running(frame.f_back if event == "return" else frame)
        return self._on_event

    def _note_running(self, frame: FrameType | None) -> None:
        """Remember which line makes the next change. In a frame that is not traced, that is unknown."""
        self._last_stack = []
        if frame is not None and frame.f_trace is None:
            return
        while frame is not None and len(self._last_stack) < CALLERS:
            self._last_stack.append((frame.f_code, frame.f_lineno))
            frame = frame.f_back

    def _visit(self, frame: FrameType) -> None:
        results: list[tuple[str, str]] = []
        kind, instance = "visit", 1
        if self._condition or self._expressions:
            os.setpgid(-1, 0)  # The run does not notice what happens up to the request.
        if self._condition:
            holds = self._condition.evaluate(frame.f_locals, frame.f_globals, _format_truth)
            results.append(holds)
        if not results or results[0] == ("true", ""):
            results += [one.evaluate(frame.f_locals, frame.f_globals) for one in self._expressions]
            if self._follows_writes:
                kind, instance = self._follow(frame)
        if kind:
            self._request(kind, ascii((frame.f_lineno, results, instance)))
        else:
            os.setpgid(-1, 2)

    def _follow(self, frame: FrameType) -> tuple[str, int]:
        """Follow the field that a frame sees. Return the request to make, if any, and its number."""
        found = Followed(self._expressions[0], frame)
        if any(one.identity == found.identity for one in self._followed):
            return "", 0
        if len(self._followed) == MAX_FOLLOWED:
            return "unfollowed", MAX_FOLLOWED
        self._followed.append(found)
        return "visit", len(self._followed)

    def _report_changes(self) -> None:
        for instance, followed in enumerate(self._followed, 1):
            value = followed.read()
            if value != followed.value:
                followed.value = value
                stack = [
                    f"{code.co_name} ({os.path.basename(code.co_filename)}:{line})"
                    for code, line in self._last_stack
                ]
                self._request("change", ascii((stack, [value], instance)))


def _format_truth(value: object) -> str:
    return "true" if value else ""
