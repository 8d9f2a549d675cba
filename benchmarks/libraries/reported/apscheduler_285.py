"""APScheduler #285: an error is logged when the scheduler is shut down."""

import demi

target = demi.programs("apscheduler_285", {"app": "programs/scheduling.py:main"})


@target.invariant
def no_error_is_logged(view):
    return next((line for line in view.printed("app") if "Error submitting" in line), None)
