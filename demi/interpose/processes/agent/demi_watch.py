"""Report the visits of some lines in a Python process under test, for `demi watch --line`.

Like `demi_pdb.py`, which starts it, this file runs in the program's own interpreter from Python 3.8 on, and
imports nothing new. The other side is `demi/debugger/line_watch/python.py`.
"""

from __future__ import annotations

import builtins
import os
from _thread import get_ident

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Mapping
    from types import CodeType, FrameType
    from typing import Any

MAX_FOLLOWED = 16
CALLERS = 4
_CONTAINERS = dict, list, tuple, set, frozenset, str, bytes, bytearray, range, type(int.__dict__)
_NO_SCOPE: tuple[str, list[str]] = "", []


class SideEffect(Exception):
    """An expression would change the program."""


class Guards:
    """The operations that `read_only.py` puts into an expression, in a scope of variables and a class."""

    def __init__(self, variables: dict[str, Any], class_name: str) -> None:
        self._variables = variables
        self._class_name = class_name

    def function(self, name: str) -> Any:
        builtin = getattr(builtins, name)
        own = self._variables.get(name, builtin)
        if own is not builtin and callable(own):  # A variable such as `max = 5` cannot be meant.
            raise SideEffect(f"it calls the program's own {name}")
        return builtin

    @staticmethod
    def method(owner: object, name: str) -> Any:
        kind = type(owner)
        is_deque = (kind.__module__, kind.__name__) == ("collections", "deque")
        if is_deque or isinstance(owner, _CONTAINERS):
            method = getattr(owner, name)
            # A subclass may have its own. One that is compiled, as in OrderedDict, only reads.
            if type(method) is type(len) and getattr(method, "__self__", None) is owner:
                return method
        raise SideEffect(f"it calls {name} of a {kind.__name__}")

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

    def private(self, owner: object, name: str) -> object:
        """Read an attribute whose name Python has prefixed with that of a class, at best the line's own."""
        for class_name in (self._class_name, *(kind.__name__ for kind in type(owner).__mro__)):
            mangled = f"_{class_name.lstrip('_')}{name}"
            if hasattr(owner, mangled):
                return getattr(owner, mangled)
        return getattr(owner, name)


class Scope:
    """What the names at a line mean.

    Attributes:
        shared: The global variables.
        hiding: The variables of the function and of those around it. They hide global ones, even while they
            have no value, or the function does not use them.
    """

    def __init__(self, frame: FrameType, class_name: str, enclosing: list[str]) -> None:
        code = frame.f_code
        self.class_name = class_name
        self.shared = frame.f_globals
        self.hiding = {*enclosing} - {*code.co_names}  # The latter may be declared `global`.
        if frame.f_locals is not frame.f_globals:
            self.hiding.update(code.co_varnames, code.co_cellvars, code.co_freevars)


class Expression:
    """A compiled expression, with the variables and attributes that it names."""

    def __init__(self, source: str, variables: list[str], attributes: list[str]) -> None:
        self._code = compile(source, "<watch>", "eval")
        self.variables, self.attributes = variables, attributes

    def evaluate(
        self, own: Mapping[str, Any], scope: Scope, show: Callable[[object], str] = repr
    ) -> tuple[str, str]:
        """Return the value with these local variables, and the `Problem` if there is none."""
        variables: dict[str, Any] = {}
        for name in self.variables:
            if name in own:
                variables[name] = own[name]
            elif name in scope.shared and name not in scope.hiding:
                variables[name] = scope.shared[name]
        visible = {
            name: getattr(builtins, name)
            for name in self.variables
            if hasattr(builtins, name) and name not in scope.hiding
        }
        visible["__import__"] = __import__  # Compiled code looks for it in the calling frame.
        variables.update(_demi=Guards(variables, scope.class_name), __builtins__=visible)
        try:
            return show(eval(self._code, variables)), ""
        except SideEffect as error:
            return str(error), "changes"
        except Exception as error:
            return f"{type(error).__name__}: {error}", "failed"


class Followed:
    """An expression in the scope in which it was found, with its last value."""

    def __init__(self, expression: Expression, frame: FrameType, scope: Scope) -> None:
        self._expression = expression
        self._scope = scope
        own = frame.f_locals
        names = [name for name in expression.variables if name in own and own is not scope.shared]
        # The owner of an attribute stays the same, while a plain variable is read from its frame.
        self._frame = frame if names and not expression.attributes else None
        self._own = {name: own[name] for name in names}
        self.identity = [id(frame)] if self._frame else [id(own[name]) for name in names]
        self.value = self.read()

    def read(self) -> tuple[str, str]:
        own = self._frame.f_locals if self._frame else self._own
        return self._expression.evaluate(own, self._scope)


class Watcher:
    """Traces the functions that have the wanted lines, or that name a followed field.

    Any other function can change the field through an alias. So while it runs, the writer is unknown.

    Args:
        request: Sends a request to demi.
        is_wanted: Returns whether a path may be the wanted file.
        is_armed: Its first byte says whether to report anything yet.
    """

    def __init__(
        self, request: Callable[[str, str], str], is_wanted: Callable[[str], bool], is_armed: bytes
    ) -> None:
        self._request, self._is_wanted, self._is_armed = request, is_wanted, is_armed
        task = ""
        while part := request("task", str(len(task))):
            task += part
        condition, expressions, self._follows_writes = eval(task)
        self._condition = Expression(*condition) if condition else None
        self._expressions = [Expression(*one) for one in expressions]
        self._files: dict[str, tuple[set[int], list[str] | None]] = {}
        self._scopes: dict[str, dict[tuple[str, int], tuple[str, list[str]]]] = {}
        self._folder = os.getcwd()
        self._followed: list[Followed] = []
        self._writers: dict[CodeType, bool] = {}
        self._last_stack: list[tuple[CodeType, int]] = []
        self._last_thread = 0
        self._is_in_other_code = True

    def on_call(self, frame: FrameType) -> Any:
        """Return the trace function for a new frame, or None."""
        code = frame.f_code
        if code.co_filename not in self._files:
            self._files[code.co_filename] = self._ask_for_lines(code.co_filename)
        names = self._files[code.co_filename][1]
        is_wanted = names is None or code.co_name in names
        if not self._follows_writes:
            return self._on_event if is_wanted else None
        if is_wanted or self._may_write(code):
            self._report_changes()
            return self._on_event
        if not self._is_in_other_code:
            self._report_changes()
            self._is_in_other_code = True
        return self._on_other_event

    def _ask_for_lines(self, file: str) -> tuple[set[int], list[str] | None]:
        if not self._is_wanted(file):
            return set(), []
        path = os.path.normpath(os.path.join(self._folder, file))
        ranges, names, self._scopes[file] = eval(self._request("file", path))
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

    def _on_other_event(self, frame: FrameType, event: str, argument: object) -> Any:
        """Notice that another thread runs, or that a function returns to one that is traced."""
        if self._followed:
            if event == "return" and frame.f_back and frame.f_back.f_trace == self._on_event:
                self._report_changes()
                self._note_running(frame.f_back)
            elif get_ident() != self._last_thread:
                self._report_changes()
                self._note_running(None)
        return self._on_other_event

    def _note_running(self, frame: FrameType | None) -> None:
        """Remember which line makes the next change. In a frame that is not traced, that is unknown."""
        self._last_stack = []
        self._last_thread = get_ident()
        self._is_in_other_code = frame is None or frame.f_trace != self._on_event
        if self._is_in_other_code:
            return
        while frame is not None and len(self._last_stack) < CALLERS:
            self._last_stack.append((frame.f_code, frame.f_lineno))
            frame = frame.f_back

    def _visit(self, frame: FrameType) -> None:
        results: list[tuple[str, str]] = []
        kind, instance = "visit", 1
        if not (self._condition or self._expressions):
            self._request(kind, ascii((frame.f_lineno, results, instance)))
            return
        os.setpgid(-1, 0)  # The run does not notice what happens up to the request.
        code = frame.f_code
        known = self._scopes[code.co_filename].get((code.co_name, code.co_firstlineno), _NO_SCOPE)
        scope = Scope(frame, *known)
        if self._condition:
            holds = self._condition.evaluate(frame.f_locals, scope, _format_truth)
            results.append(holds)
        if not results or results[0] == ("true", ""):
            results += [one.evaluate(frame.f_locals, scope) for one in self._expressions]
            if self._follows_writes:
                kind, instance = self._follow(frame, scope)
        if kind:
            self._request(kind, ascii((frame.f_lineno, results, instance)))
        else:
            os.setpgid(-1, 2)

    def _follow(self, frame: FrameType, scope: Scope) -> tuple[str, int]:
        """Follow the field that a frame sees. Return the request to make, if any, and its number."""
        found = Followed(self._expressions[0], frame, scope)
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
                self._request("change", ascii((self._describe_writer(), [value], instance)))

    def _describe_writer(self) -> list[str]:
        """Return the stack of what has run since the last comparison, with "" for an unknown function."""
        if get_ident() != self._last_thread:  # Either thread may have run a part of a line.
            return []
        stack = [
            f"{code.co_name} ({os.path.basename(code.co_filename)}:{line})"
            for code, line in self._last_stack
        ]
        return ["", *stack] if self._is_in_other_code else stack


def _format_truth(value: object) -> str:
    return "true" if value else ""
