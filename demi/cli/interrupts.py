"""Make sure that a request to end reaches the command as a KeyboardInterrupt, which keeps what was found."""

from __future__ import annotations

import signal
import sys
import threading

REPEAT_SECONDS = 0.05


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
