"""Keep the application's background tasks, and run them in a worker.

This module knows no task queue. `task_queues.py` tells it of their tasks.
"""

from __future__ import annotations

import contextvars
import inspect
import json
import re
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import date, datetime, time
from decimal import Decimal
from typing import Any
from uuid import UUID

from demi.webapp.scenes.messages import RETURNED, TASK, Answer, Request

SWEEPERS_MAX = 6
_SWEEPER = re.compile(
    r"outbox|sweep|relay|retry|pending|flush|publish|dispatch|resend|reconcil|unsent|stuck|deliver"
)
_TYPE = "demi type"
_TEXT_TYPES: dict[type, Callable[[str], object]] = {
    datetime: datetime.fromisoformat,
    date: date.fromisoformat,
    time: time.fromisoformat,
    UUID: UUID,
    Decimal: Decimal,
}
"""The types beyond JSON that the usual queues can carry, each with the function that reads its text."""


class UnrepeatableArgumentError(ValueError):
    """An argument is an object of the test's process, and not data that a queue could carry."""


@dataclass
class Task:
    """A task or management command of the application."""

    name: str
    run: Callable[..., Any]
    """Runs it as a worker of its queue would, with the arguments of a job."""
    needs_arguments: bool = True
    is_redelivered: Callable[[], bool] = lambda: False
    """Whether it asks to be acknowledged late, so that a crash makes it run again."""
    method: str = TASK

    @property
    def operation(self) -> str:
        """Its name in reports."""
        return f"{self.method.lower()} {self.name}"


TASKS: dict[str, Task] = {}
"""The known tasks, by their operation."""
LOADERS: list[Callable[[], object]] = []
"""Functions that make queues define the tasks which they have put off. Only workers call them."""


def register(task: Task) -> Task:
    """Make a task known, and return it."""
    TASKS[task.operation] = task
    return task


def load_tasks() -> None:
    """In a worker, register the tasks whose definition was put off."""
    while LOADERS:
        with suppress(Exception):  # The queue is imported, but the project does not use it.
            LOADERS.pop()()


def name_of(function: Any) -> str:
    """Return the dotted name of a function."""
    return f"{function.__module__}.{getattr(function, '__name__', type(function).__name__)}"


def needs_arguments(function: Callable[..., object], given: int = 0) -> bool:
    """Return whether a function needs more arguments than the `given` ones that its queue supplies."""
    try:
        inspect.signature(function).bind(*[None] * given)
    except TypeError, ValueError:
        return True
    return False


def encode_arguments(arguments: Sequence[object], options: Mapping[str, object]) -> bytes:
    """Return the arguments of a job as JSON. Raises UnrepeatableArgumentError."""

    def tag(value: object) -> object:
        """Return a value that JSON lacks as its type and its text."""
        for kind in _TEXT_TYPES:
            if isinstance(value, kind):
                return {_TYPE: kind.__name__, "text": str(value)}
        raise UnrepeatableArgumentError(f"one of them is a {type(value).__name__} object")

    try:
        return json.dumps([arguments, options], default=tag).encode()
    except (TypeError, RecursionError) as error:
        raise UnrepeatableArgumentError(str(error)) from None


def _untag(data: dict[str, Any]) -> object:
    """Read a value that `encode_arguments` has written with its type."""
    readers = {kind.__name__: read for kind, read in _TEXT_TYPES.items()}
    return readers[data[_TYPE]](data["text"]) if _TYPE in data else data


def run_task(request: Request, context: contextvars.Context) -> object:
    """In a worker, run a task and return its `Answer`, or an awaitable of that.

    `context` is that of the test, which holds, for example, Flask's application context.
    """
    load_tasks()
    if request.operation == TASK:
        return Answer(RETURNED, _likely_sweepers())
    arguments, options = json.loads(request.body, object_hook=_untag)
    result = context.copy().run(TASKS[request.operation].run, *arguments, **options)

    async def finish() -> Answer:
        """Await the task. Nobody reads its result."""
        await result
        return Answer(RETURNED)

    return finish() if inspect.isawaitable(result) else Answer(RETURNED)


def _likely_sweepers() -> list[str]:
    """Return the tasks without arguments, which a schedule may start; of many, those named like sweepers."""
    names = sorted(name for name, task in TASKS.items() if not task.needs_arguments)
    if len(names) > SWEEPERS_MAX:
        names = [*filter(is_named_like_sweeper, names)]
    return names[:SWEEPERS_MAX]


def is_named_like_sweeper(operation: str) -> bool:
    """Return whether the name of a task suggests that it finishes what others have left."""
    return _SWEEPER.search(operation.rpartition(".")[2]) is not None
