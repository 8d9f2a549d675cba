"""Let VS Code or another client of the Debug Adapter Protocol debug a replay, through debugpy.

debugpy stops a program by blocking inside it, which the simulation would take for the node blocking. All
interception is therefore suspended while it waits. The adapter listens only on loopback, and cannot go
backwards.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from importlib import import_module
from types import FrameType
from typing import Any

from demi.core.errors import UsageError
from demi.debugger.program import ProgramFiles
from demi.debugger.tracing import Tracing
from demi.interpose.python.inspection import Inside, asleep
from demi.interpose.python.sandbox import watch_this_thread
from demi.scheduler.execute import Subject
from demi.scheduler.replay import Replayed, replay
from demi.trace.model import Trace

LOOPBACK = "127.0.0.1"
_SETTINGS = {
    "PYDEVD_USE_SYS_MONITORING": "0",  # it does not know of threads that are greenlets
    "PYDEVD_USE_FRAME_EVAL": "NO",
    "PYDEVD_DISABLE_FILE_VALIDATION": "1",  # a warning about modules that are frozen
}


def wait_for_editor(port: int, waiting: Callable[[], None]) -> None:
    """Listen on a loopback port until an editor has attached and set its breakpoints.

    `waiting` is called once the port is open. Raises UsageError if debugpy is missing or the port is
    taken.
    """
    os.environ.update(_SETTINGS)
    try:
        debugpy = import_module("debugpy")
    except ImportError:
        raise UsageError(
            "debugpy is not installed", remedy="pip install 'demi-debugger[editor]'"
        ) from None
    debugpy.configure(subProcess=False)
    try:
        debugpy.listen((LOOPBACK, port))
    except Exception as error:  # also what its own process could not do
        raise UsageError(
            f"cannot listen on port {port}: {error}", remedy="choose another port"
        ) from None
    waiting()
    debugpy.wait_for_client()


def leave_out_demi(debugger: Any) -> None:
    """Exclude demi's own code, so that stepping out of a handler leads to the program's next line."""
    make = import_module(
        "_pydevd_bundle.pydevd_filtering"
    ).ExcludeFilter  # (name, exclude, is a path)
    users = vars(debugger._files_filtering).get("_exclude_filters", [])  # the rules of launch.json
    debugger.set_exclude_filters(
        [*users, make("demi.targets", False, False), make("demi", True, False)]
    )


def follow_in_editor(subject: Subject, trace: Trace, nodes: Inside, step: int) -> Replayed:
    """Replay a trace under the attached editor. It first stops in `step`, or at an earlier breakpoint."""
    pydevd: Any = import_module("pydevd")
    wait = pydevd.PyDB.do_wait_suspend

    def do_wait_suspend(*args: object, **options: object) -> object:
        """Let debugpy wait for the editor, with all interception suspended meanwhile."""
        with asleep():
            return wait(*args, **options)

    pydevd.PyDB.do_wait_suspend = do_wait_suspend
    debugger, files, now, stopped = (
        pydevd.get_global_debugger(),
        ProgramFiles(subject.target, nodes),
        0,
        False,
    )

    leave_out_demi(debugger)
    watch_this_thread()

    def trace_function(frame: FrameType, event: str, arg: object) -> object:
        """Pass trace events to debugpy, and make it stop at the program's first line in the chosen step."""
        nonlocal stopped
        if event == "call" and not nodes.running():  # an invariant, or what observes a node
            return None
        if now != step or stopped or event not in ("call", "line"):
            return debugger.trace_dispatch(frame, event, arg)
        if not files.has(frame.f_code.co_filename):
            return None
        stopped = True
        with asleep():
            pydevd.settrace(
                suspend=True,
                trace_only_current_thread=True,
                patch_multiprocessing=False,
                stop_at_frame=frame,
            )
        return frame.f_trace

    tracing = Tracing(lambda code: files.has(code.co_filename), trace_function)

    def before_step(number: int) -> None:
        """Note the number of the step that begins, and start tracing."""
        nonlocal now
        now = number
        tracing.begin()

    try:
        return replay(subject, trace, before=before_step, after=lambda number: tracing.pause())
    finally:
        tracing.end()
        pydevd.PyDB.do_wait_suspend = wait
