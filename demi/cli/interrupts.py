"""Make sure that a request to end reaches the command as a KeyboardInterrupt, which keeps what was found."""

from __future__ import annotations

import os
import signal
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from types import FrameType
from typing import TYPE_CHECKING

from demi.engine.time_limit import is_overdue

if TYPE_CHECKING:
    from demi.core.world import World

REPEAT_SECONDS = 0.05
STOPPING = "stopping  demi saves what it has seen; Ctrl-C now gives up what is unsaved"
_STANDARD_ERROR = 2


def handle_interrupts() -> None:
    """Treat SIGTERM and SIGHUP like Ctrl-C, and repeat a Ctrl-C that has come during a finalizer."""
    for number in (signal.SIGTERM, signal.SIGHUP):
        if signal.getsignal(number) is signal.SIG_DFL:  # nohup ignores it on purpose
            signal.signal(number, signal.default_int_handler)
    usual_hook = sys.unraisablehook
    main_thread = threading.get_ident()

    def on_unraisable(error: sys.UnraisableHookArgs) -> None:
        if error.exc_type is not KeyboardInterrupt:
            usual_hook(error)
            return
        # Python would also drop an exception of this hook, so the signal has to come after its return.
        timer = threading.Timer(REPEAT_SECONDS, signal.pthread_kill, (main_thread, signal.SIGINT))
        timer.daemon = True
        timer.start()

    sys.unraisablehook = on_unraisable


@contextmanager
def answering_interrupts(world: World, is_quiet: bool) -> Iterator[None]:
    """Answer the first Ctrl-C at once, since saving a run of processes takes as long as the run did.

    Other worlds save within moments, and some of them need Python's own handler in place.
    """
    is_usual = signal.getsignal(signal.SIGINT) is signal.default_int_handler
    is_main = threading.current_thread() is threading.main_thread()
    if is_quiet or world.capabilities.how != "processes" or not (is_usual and is_main):
        yield
        return
    command = os.getpid()

    def answer(number: int, frame: FrameType | None) -> None:
        signal.signal(signal.SIGINT, signal.default_int_handler)
        if os.getpid() == command and not is_overdue():  # Its forks inherit the handler.
            start = "\n" if os.isatty(_STANDARD_ERROR) else ""  # after a live progress line
            with suppress(OSError):  # `sys.stderr` may be in the middle of a write.
                os.write(_STANDARD_ERROR, f"{start}{STOPPING}\n".encode())
        raise KeyboardInterrupt

    signal.signal(signal.SIGINT, answer)
    try:
        yield
    finally:
        signal.signal(signal.SIGINT, signal.default_int_handler)
