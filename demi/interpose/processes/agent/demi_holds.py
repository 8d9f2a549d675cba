"""Report to demi which lines the threads of this process reach, so that it can hold them there.

A request is a `readv` with two buffers: the request, and room for the reply. demi sees the call as the
tracer. The call releases the GIL, so a hold is simply a request that is answered late.

Suites replace functions of `os`, `time` and `threading`, so this module keeps its own references. It
imports nothing that the interpreter has not loaded already, since every child process pays for that.
"""

from __future__ import annotations

import os
import sys
from _thread import _count, get_ident, start_new_thread

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from types import CodeType, FrameType
    from typing import Any

DESCRIPTOR = 0x64656D69
SEPARATOR = "\0"
PREPARE = "prepare"
"""In a reply, this says that fixtures are being set up, and that the plan comes later."""
NATIVE_TEST, NATIVE_RESULT = "DEMI_NATIVE_TEST", "DEMI_NATIVE_RESULT"
"""Without a tracer, these variables name the test to run, and the file for its outcome."""
CLOCK_PAGES = {"x86_64": 0x6FFF_0000_0000, "arm64": 0xBFFF_0000_0000}
"""These lie above the program, which demi takes to be the first mapped file."""
_IS_ARM64 = "aarch64" in getattr(sys.implementation, "_multiarch", "")  # `uname` would be a call.
CLOCK_PAGE, RUNNABLE_WORD = CLOCK_PAGES["arm64" if _IS_ARM64 else "x86_64"], 17
"""Where demi publishes the virtual time, and in which word the number of other threads that could run."""
MAX_VISITS = 300
"""Later visits of a line are no places, so that a hot loop runs at full speed."""
_SLICE_ROUNDS = 200  # A loop that never waits is preempted after so many rounds.
_ROOM_BYTES = 1 << 18
_TOOL = 4  # an id of `sys.monitoring` that debuggers, coverage and profilers leave free
_IS_FUNCTION = 1  # CO_OPTIMIZED
_STANDARD_LIBRARY = os.path.dirname(os.__file__) + "/"
_NOT_UNDER_TEST = (
    os.path.dirname(__file__) + "/",
    *("/_pytest/", "/pluggy/", "/site-packages/pytest_", "/site-packages/coverage/"),
    "/demi/pytest_plugin.py",
)
LIBRARY_PLACES = {"Thread.run", "_WorkItem.run", "Handle._run", "BaseProcess.run"}
"""Where the standard library begins a piece of the program's work."""
_NO_DIGITS = dict.fromkeys(range(ord("0"), ord("9") + 1))
native_test, _native_result = os.environ.get(NATIVE_TEST), os.environ.get(NATIVE_RESULT, "")
_readv, _get_frame, _encode, _decode = os.readv, sys._getframe, os.fsencode, os.fsdecode


def request(*fields: str) -> list[str]:
    """Send a request to demi, and return the fields of its reply."""
    reply = bytearray(_ROOM_BYTES)
    text = SEPARATOR.join(field.replace(SEPARATOR, " ") for field in fields)
    size = _readv(DESCRIPTOR, [bytearray(text.encode("utf-8", "backslashreplace")), reply])
    return _decode(bytes(reply[:size])).split(SEPARATOR) if size else []


def kind_of(thread: str) -> str:
    """Return what the names of threads with the same job have in common."""
    prefix, colon, name = thread.rpartition(": ")
    return prefix + colon + name.translate(_NO_DIGITS)


def _thread_name() -> str:
    """Return the name of the running thread, with its class if the name says nothing."""
    thread = getattr(sys.modules.get("threading"), "_active", {}).get(get_ident())
    if thread is None:
        return "MainThread" if get_ident() == _agent.main_thread else "a native thread"
    name: str = thread._name
    is_plain = name.startswith("Thread-") and name[-1] != ")"
    return f"{name} ({type(thread).__name__})" if is_plain else name


def _has_places(frame: FrameType) -> bool:
    """Return whether threads can be held in the code that a frame runs."""
    code = frame.f_code
    file = code.co_filename
    if any(part in file for part in _NOT_UNDER_TEST) or (file[:1] == "<" and file != "<string>"):
        return False
    if file.startswith(_STANDARD_LIBRARY) and "-packages/" not in file:
        return code.co_qualname in LIBRARY_PLACES
    is_main = frame.f_globals.get("__name__") == "__main__"
    if (
        not code.co_flags & _IS_FUNCTION
    ):  # Other modules and their classes run under an import lock.
        return is_main and code.co_name == "<module>"
    is_comprehension = code.co_name[0] == "<" and code.co_name != "<lambda>"
    return not is_comprehension and (is_main or file != "<string>")


def _first_offsets(code: CodeType) -> dict[int | None, int]:
    """Return where each line begins. It is entered again to leave a `with` or finish a long call."""
    offsets: dict[int | None, int] = {}
    for start, _, line in code.co_lines():
        offsets.setdefault(line, start)
    if code.co_name != "<module>":
        offsets.pop(code.co_firstlineno, None)  # The body of a lambda follows its prologue.
    return offsets


def _map_clock_page() -> Sequence[int]:
    """Return the words of demi's clock page, or constants that make every visit count as contended."""
    try:
        import _ctypes
    except ImportError:
        return [1] * (RUNNABLE_WORD + 1)
    simple: Any = _ctypes._SimpleCData
    word: Any = type("Word", (simple,), {"_type_": "L"})
    words: Sequence[int] = (word * (RUNNABLE_WORD + 1)).from_address(CLOCK_PAGE)
    return words


def _find_loaded(endings: tuple[str, ...]) -> list[str]:
    """Return the files of the imported modules that have one of some endings."""
    # Looking up an attribute would load a lazy module.
    modules = [one for one in [*sys.modules.values()] if type(one) is type(sys)]
    files = (vars(module).get("__file__") for module in modules)
    return [file for file in files if isinstance(file, str) and file.endswith(endings)]


def _trace_running_threads(on_call: Callable[..., Any]) -> None:
    """Give all threads and their frames the trace function of this thread. Python 3.11 has no call for it."""
    import ctypes

    def call(name: str, *arguments: int) -> int:
        function = ctypes.pythonapi[name]
        function.restype = ctypes.c_void_p
        return function(*map(ctypes.c_void_p, arguments)) or 0

    # In a thread's state, the C function that calls the trace function lies two words before it.
    words = [*(ctypes.c_size_t * 16).from_address(call("PyThreadState_Get"))]
    trampoline = words[words.index(id(on_call)) - 2]
    state = call("PyInterpreterState_ThreadHead", call("PyInterpreterState_Get"))
    while state:
        call("_PyEval_SetTrace", state, trampoline, id(on_call))
        state = call("PyThreadState_Next", state)
    for innermost in sys._current_frames().values():
        frame: FrameType | None = innermost
        while frame is not None:
            frame.f_trace, frame = on_call(frame, "call", None), frame.f_back


class _Agent:
    """Counts the visits of lines, and reports those that demi has asked for."""

    def __init__(self) -> None:
        self.main_thread = get_ident()
        self.listener = 0  # the thread that waits for changes of the plan, if there is one
        self.is_preparing = False
        self.has_older_threads = False
        self.chance = 0
        self._is_tracing = self._is_survey = self._is_clock_unread = False
        self._counts: dict[object, int] = {}
        self._codes: dict[int, tuple[CodeType, dict[int | None, int] | None]] = {}

    def follow_plan(self, kind: str = "plan") -> None:
        """Ask demi what to report from now on. With `next plan`, wait until that changes, and count on."""
        plan = [entry.partition(" ") for entry in request(kind)]
        self.is_preparing = plan == [(PREPARE, "", "")]
        if self.is_preparing:
            plan = []
        if kind == "plan":
            self._counts = {}
        named = [rest.partition(" ") for kind, _, rest in plan if kind == "file"]
        self._named_lines = {int(line) for line, _, _ in named}
        self._named_files = tuple(f"/{file.lstrip('/')}" for _, _, file in named)
        if named:
            request("files", *_find_loaded(self._named_files))
        self._is_survey = ("survey", "", "") in plan
        self._is_timeline = ("timeline", "", "") in plan
        self._yielding = {rest for kind, _, rest in plan if kind == "thread"}
        lines = [rest.partition(" ") for kind, _, rest in plan if kind == "line"]
        self._lines = {(int(line), function) for line, _, function in lines}
        self._functions = {function for _, function in self._lines}
        loops = [rest.partition(" ") for kind, _, rest in plan if kind == "loop"]
        self._rounds = {(int(line), function): 0 for line, _, function in loops}
        self._functions |= {function for _, function in self._rounds}
        self._sees_all = self._is_survey or bool(self._yielding)
        self._last_thread, self._last_time, self._has_threads = get_ident(), 0, False
        self._words = _map_clock_page() if self._sees_all else [0] * (RUNNABLE_WORD + 1)
        self._gil = "g" if getattr(sys, "_is_gil_enabled", lambda: True)() else ""
        if plan and hasattr(sys, "monitoring"):
            sys.monitoring.restart_events() if self._is_tracing else self._start_monitoring()
        elif plan and (self.listener or not self._is_tracing):
            self._start_tracing()
        self._is_tracing |= bool(plan)

    def _offsets_of(self, frame: FrameType) -> dict[int | None, int] | None:
        """Return `_first_offsets` of a frame's code, or None if it has no places."""
        code = frame.f_code
        known = self._codes.get(id(code))  # Hashing a code object takes as long as it is.
        if known is None:
            known = code, _first_offsets(code) if _has_places(frame) else None
            self._codes[id(code)] = known
        return known[1]

    def _visit(self, frame: FrameType, line: int) -> bool:
        """Handle the start of a line, and return whether its further visits matter."""
        code = frame.f_code
        if self._rounds and (loop := (line, code.co_qualname)) in self._rounds:
            self._rounds[loop] += 1
            if not self._rounds[loop] % _SLICE_ROUNDS:
                _readv(DESCRIPTOR, [bytearray(b"slice"), bytearray(1)])
            return True
        is_armed = (line, code.co_qualname) in self._lines or (
            line in self._named_lines and code.co_filename.endswith(self._named_files)
        )
        offsets = self._offsets_of(frame) if is_armed or self._sees_all else None
        if offsets is None or offsets.get(line, frame.f_lasti) != frame.f_lasti:
            return False
        counts, site = self._counts, (code.co_filename, line, code.co_qualname)
        overall = counts[site] = counts.get(site, 0) + 1
        if overall > MAX_VISITS:
            return False
        thread = _thread_name()
        nth = counts[site, thread] = counts.get((site, thread), 0) + 1
        flags = "c" if self._words[RUNNABLE_WORD] else ""
        progress = self._last_thread, self._last_time
        if self._is_survey:
            flags += self._note_progress()
            is_early = nth < 5 or not nth & (nth - 1)
            is_wanted = (
                "s" in flags or (bool(flags) and is_early) or (self._has_threads and nth == 1)
            )
            # In a target, a message from another node can wake any other thread but the listener.
            is_wanted |= bool(self.listener) and _count() > 1 and nth < 3
        else:
            is_wanted = bool(flags) and not self._yielding.isdisjoint((thread, kind_of(thread)))
        if is_armed or is_wanted or self._is_timeline:
            fields = "visit", thread, site[0], str(line), site[2], str(nth), str(overall)
            text = SEPARATOR.join((*fields, flags + self._gil))
            if not _readv(DESCRIPTOR, [bytearray(_encode(text)), bytearray(1)]):
                counts[site] = MAX_VISITS  # demi says that this line is no place.
                self._last_thread, self._last_time = progress
        return True

    def _note_progress(self) -> str:
        """Return flags that say whether another thread has run, or time has passed, since the last visit."""
        thread, time = get_ident(), self._words[0]
        flags = "s" * (thread != self._last_thread) + "t" * (time != self._last_time)
        self._has_threads |= thread != self._last_thread
        self._last_thread, self._last_time = thread, time
        return flags

    def note_pause(self) -> None:
        """Note that the runner takes over between two phases of a test."""
        self._is_clock_unread = self._is_survey and self._words[0] == self._last_time

    def end_pause(self) -> None:
        """Forget the time that the runner has taken, which is no sign that a delay matters to the test."""
        if self._is_clock_unread:
            self._last_time, self._is_clock_unread = self._words[0], False

    def _start_monitoring(self) -> None:
        """Get line events from Python 3.12 and later."""
        monitoring: Any = getattr(sys, "monitoring")  # noqa: B009 - unknown to the types of 3.11
        disable, visit = monitoring.DISABLE, self._visit

        def on_line(code: CodeType, line: int) -> object:
            return None if code.co_name != "<lambda>" and visit(_get_frame(1), line) else disable

        def on_start(code: CodeType, offset: int) -> object:
            """Stand in for the line event of a lambda, which Python 3.14 does not have."""
            is_lambda = code.co_name == "<lambda>"
            return None if is_lambda and visit(_get_frame(1), code.co_firstlineno) else disable

        monitoring.use_tool_id(_TOOL, "demi")
        monitoring.register_callback(_TOOL, monitoring.events.LINE, on_line)
        monitoring.register_callback(_TOOL, monitoring.events.PY_START, on_start)
        monitoring.set_events(_TOOL, monitoring.events.LINE | monitoring.events.PY_START)

    def _start_tracing(self) -> None:
        """Get line events from Python 3.11, beside those of `demi debug`."""
        import threading

        other: Any = self._other_tracer if self._is_tracing else threading.gettrace()
        self._other_tracer: object = other
        is_debugged = type(getattr(other, "__self__", None)).__name__ == "Agent"

        def on_line(frame: FrameType, event: str, argument: object) -> Callable[..., Any]:
            if is_debugged:
                other(frame, event, argument)
            if event == "line":
                self._visit(frame, frame.f_lineno)
            return on_line

        def on_call(frame: FrameType, event: str, argument: object) -> Any:
            others = other(frame, event, argument) if is_debugged else None
            code = frame.f_code
            is_wanted = self._sees_all or code.co_qualname in self._functions
            is_wanted = is_wanted or code.co_filename.endswith(self._named_files)
            return on_line if is_wanted and self._offsets_of(frame) is not None else others

        threading.settrace(on_call)
        sys.settrace(on_call)
        if self.listener or self.has_older_threads:
            _trace_running_threads(on_call)


_agent = _Agent()
note_pause, end_pause = _agent.note_pause, _agent.end_pause


def install() -> None:
    """Follow demi's plan in this process and in its forks. Outside demi, do nothing."""
    if _join_test():
        os.register_at_fork(after_in_child=_join_test)


def _join_test() -> bool:
    """Ask for the plan, and return whether demi has answered. A fixture's process must wait for it."""
    _agent.listener = 0
    if not _can_follow_plan():
        return False
    if _agent.is_preparing:
        _import_for_listener()
        _start_listener()
    return True


def _can_follow_plan() -> bool:
    if sys.version_info < (3, 11):  # noqa: UP036 - a program may start any Python
        return False
    try:
        _agent.follow_plan()
    except OSError:
        return False
    return True


def listen() -> None:
    """Like `install`, but for the programs of a target, whose holds are armed while they run.

    A thread waits for that, so the program runs at full speed until then.
    """
    _import_for_listener()
    if _start_listener():
        os.register_at_fork(after_in_child=_start_listener)


def _import_for_listener() -> None:
    """Import what a change of the plan needs. Later, a held thread may have the import lock."""
    for name in ("_signal", "threading", "ctypes"):
        try:  # noqa: SIM105 - contextlib is not imported yet
            __import__(name)
        except ImportError:
            pass


def _start_listener() -> bool:
    _agent.listener = 0
    if not _can_follow_plan():
        return False
    signals = sys.modules["_signal"]
    # The thread inherits this mask, so that every signal goes to the program's own threads.
    mask = signals.pthread_sigmask(signals.SIG_BLOCK, signals.valid_signals())
    _agent.listener = start_new_thread(_follow_plans, ())
    signals.pthread_sigmask(signals.SIG_SETMASK, mask)
    return True


def _follow_plans() -> None:
    while True:
        _agent.follow_plan("next plan")


def is_chosen(runner: str, names: Sequence[str], broken: Sequence[str] = ()) -> bool:
    """Announce a runner with its tests and the modules that it could not load, and return whether demi
    wants to run one of these tests. Otherwise the runner ends as if they had passed.
    """
    if native_test is not None:
        return native_test in names
    return not request("runner", runner, str(len(broken)), *broken, *names)


def wait_for_test(names: Sequence[str]) -> int:
    """Tell demi which tests there are, wait until it has chosen one, and return the index of that.

    Every run continues from here.
    """
    import gc

    if native_test is not None:
        return names.index(native_test)
    gc.collect()
    gc.freeze()  # The collector would write to every page that runs could otherwise share.
    chosen, word = request("tests", *names)
    _agent.follow_plan()
    _agent.chance = 0 if word == PREPARE else int(word)
    known = [name.encode("utf-8", "backslashreplace").decode() for name in names]
    if chosen not in known:
        report("missing", message=f"there is no test {chosen}")
    return known.index(chosen)


def note_fixtures(names: Sequence[str]) -> None:
    """Tell demi which tests have fixtures that are worth a checkpoint of their own."""
    if native_test is None:
        request("fixtures", *names)


def end_preparation() -> int:
    """Say that the lasting fixtures are set up, and return the seed for random numbers, or 0.

    If demi has asked for it, every run continues from here.
    """
    if _agent.is_preparing:
        import gc

        _import_for_listener()
        gc.freeze()
        _agent.chance = int(request("prepared")[1])
        _agent.has_older_threads = _count() > 0
        _agent.follow_plan()
    return _agent.chance


def announce_failure(error: BaseException | None, message: str = "") -> None:
    """Tell demi that the test has failed, before a cleanup that may never end."""
    if native_test is None and request("failure"):
        report("failed", error, message)


def report(outcome: str, error: BaseException | None = None, message: str = "") -> None:
    """Tell demi how the test has ended, which ends the run."""
    sys.settrace(None)
    if native_test is not None:
        os.write(os.open(_native_result, os.O_WRONLY | os.O_CREAT, 0o600), outcome.encode())
        os._exit(0)
    while error is not None and isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    fields = [outcome, type(error).__name__ if error is not None else ""]
    try:
        fields.append((str(error) if error is not None else message)[:2000])
    except Exception:
        fields.append("")
    traceback = error.__traceback__ if error is not None else None
    while traceback is not None:
        code = traceback.tb_frame.f_code
        fields += code.co_filename, str(traceback.tb_lineno or 0), code.co_qualname
        traceback = traceback.tb_next
    request("result", *fields)
