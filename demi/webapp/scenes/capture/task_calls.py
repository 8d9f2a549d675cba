"""Make an operation of each background task that a test calls."""

from __future__ import annotations

import functools
import inspect
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any

from demi.webapp.scenes.capture.recorder import Recorder
from demi.webapp.scenes.capture.tasks import Task, encode_arguments
from demi.webapp.scenes.messages import RETURNED, Request


@contextmanager
def observing(
    recorder: Recorder, task: Task, arguments: Sequence[object], options: Mapping[str, object]
) -> Iterator[None]:
    """Return a context in which a test runs a task. Inside a request or another task it does nothing."""
    if not recorder.is_listening:
        yield
        return
    request = Request(task.operation, task.method)
    problem = ""
    try:
        request.body = encode_arguments(arguments, options)
    except ValueError as error:
        problem = f"its arguments cannot be repeated: {error}; pass ids, as a queue would"
    with recorder.observing(request, None, problem) as observed:
        observed.is_redelivered = task.is_redelivered()
        yield
        observed.status = RETURNED


def observed(
    recorder: Recorder, task: Task, function: Callable[..., Any], given: int = 0
) -> Callable[..., Any]:
    """Wrap a task's function so that its calls are observed. The queue supplies `given` arguments."""

    @functools.wraps(function)
    def call(*arguments: object, **options: object) -> object:
        """Call the task's function."""
        __tracebackhide__ = True
        with observing(recorder, task, arguments[given:], options):
            return function(*arguments, **options)

    @functools.wraps(function)
    async def call_async(*arguments: object, **options: object) -> object:
        """Await the task's function."""
        __tracebackhide__ = True
        with observing(recorder, task, arguments[given:], options):
            return await function(*arguments, **options)

    return call_async if inspect.iscoroutinefunction(function) else call
