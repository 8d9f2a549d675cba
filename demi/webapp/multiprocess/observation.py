"""Observe what an application that runs as processes does for one request."""

from __future__ import annotations

from collections.abc import Callable

from demi.history.serial import PLAIN, Scenario
from demi.webapp.exceptions import exception_in_output
from demi.webapp.multiprocess.backend import NoAnswerError, ProcessBackend
from demi.webapp.probing import Observation


def observe(
    backend: ProcessBackend, restart: Callable[[], None], scenario: Scenario
) -> Observation:
    """Run a scenario sequentially. If the application ends or hangs, it is restarted."""
    output = backend.service_output()
    before = len(output)
    try:
        run = backend.serial(scenario, tuple(range(len(scenario.at_once))), PLAIN)
    except NoAnswerError as error:
        exception = exception_in_output(output[before:]) or error.what
        restart()
        return Observation.of_unanswered(scenario, exception)
    return Observation(run, (), exception_in_output(output[before:]))
