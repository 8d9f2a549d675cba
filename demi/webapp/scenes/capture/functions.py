"""Race plain functions, such as background tasks, that no HTTP request reaches."""

from __future__ import annotations

import asyncio
import contextvars
import functools
import inspect
import json
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any

from demi.webapp.scenes.messages import FUNCTION, RETURNED, Answer, Request

if TYPE_CHECKING:
    from demi.webapp.scenes.capture.recorder import Recorder

Function = Callable[[], Any]


def call_functions(recorder: Recorder | None, functions: Sequence[Function]) -> object:
    """Call the functions in order, capturing the state before each so that the calls can be raced later.
    Return the result, or a tuple of several results.

    If one of them is a coroutine function, so is this call, and its result must be awaited.
    """
    if not functions or not all(map(callable, functions)):
        raise TypeError(
            "demi_race takes functions without arguments, such as partial(charge, order.id)"
        )
    if recorder is not None and not recorder.is_listening:
        recorder = None
    if any(map(inspect.iscoroutinefunction, functions)):
        return _call_async(recorder, functions)
    results = []
    for index, function in enumerate(functions):
        if recorder is None:
            results.append(function())
            continue
        with recorder.observing(_request(functions, index), _sender(functions)) as observed:
            results.append(function())
            observed.status = RETURNED
    return results[0] if len(results) == 1 else tuple(results)


async def _call_async(recorder: Recorder | None, functions: Sequence[Function]) -> object:
    """Call and await the functions in order, as `call_functions` does for synchronous ones."""
    results = []
    for index, function in enumerate(functions):
        if recorder is None:
            results.append(await _result_of(function()))
            continue
        request = _request(functions, index)
        with recorder.observing(request, _sender(functions)) as observed:
            results.append(await _result_of(function()))
            observed.status = RETURNED
    return results[0] if len(results) == 1 else tuple(results)


async def _result_of(result: object) -> object:
    """Return a function's result, awaiting it if necessary."""
    return await result if inspect.isawaitable(result) else result


def _request(functions: Sequence[Function], index: int) -> Request:
    """Return the `Request` that stands for a call of the function at `index`."""
    function: Any = functions[index]
    while isinstance(function, functools.partial):
        function = function.func
    name = getattr(function, "__qualname__", type(function).__name__).replace(".<locals>", "")
    # The path tells the functions of one call, which share a fork, from those of another.
    return Request(f"{name}()", FUNCTION, path=str(id(functions)), function=index)


def _sender(functions: Sequence[Function]) -> Callable[[Request], object]:
    """Return a function that performs a `Request` by calling the function that it stands for."""
    context = contextvars.copy_context()  # It holds, for example, Flask's application context.

    async def finish(result: object) -> Answer:
        """Await a function's result in the test's context, and convert it to a status and a body."""
        return _answer(
            await asyncio.get_running_loop().create_task(_result_of(result), context=context)
        )

    def send(request: Request) -> object:
        """Call the function that a request names, and turn its result into a response."""
        result = context.run(functions[request.function])
        return finish(result) if inspect.isawaitable(result) else _answer(result)

    return send


def _answer(result: object) -> Answer:
    """Convert a function's result to a status and a JSON body, which is None if it cannot be serialized."""
    try:
        return Answer(RETURNED, json.loads(json.dumps(result)))
    except TypeError, ValueError:
        return Answer(RETURNED)
