"""Serve racing requests in a process of their own, like one worker of a server."""

from __future__ import annotations

import asyncio
import inspect
import logging
import os
import select
import sys
import threading
import time
import warnings
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any, NoReturn

from demi.webapp.scenes.capture.effects import WorkerStub
from demi.webapp.scenes.capture.gate import Gate
from demi.webapp.scenes.capture.isolation import isolate_request, isolate_scene
from demi.webapp.scenes.capture.password_hashes import speed_up_password_hashes
from demi.webapp.scenes.capture.sqlite_hooks import close_own_connections
from demi.webapp.scenes.capture.tracking import TRACKER
from demi.webapp.scenes.messages import (
    FIRST_REFUSAL_STATUS,
    Answer,
    Channel,
    PrepareScene,
    Request,
    Response,
    StartWorker,
)

MAX_SLEEP_SECONDS = 0.002
Sender = Callable[[Request], Any]
"""Sends a request inside a worker and returns an `Answer`, or an awaitable of one."""


def prepare_workers(scene: PrepareScene, channel: Channel) -> None:
    """Prepare the forked test process for starting workers: isolate it, disable logging, revive thread
    pools, and speed up sleeps and password hashes.
    """
    if blocker := sys.modules.get("pytest_socket"):  # Its job is taken over by the isolation.
        blocker.enable_socket()
    isolate_scene(scene, channel)
    logging.disable()  # A handler that logs to the database would turn each error into wrong state.
    warnings.resetwarnings()  # Tests often turn warnings into errors, which a server does not.
    _revive_thread_pools()
    _shorten_sleeps()
    speed_up_password_hashes(scene.folder)


def run_worker(
    scene: PrepareScene, start: StartWorker, descriptors: list[int], send: Sender, root: str
) -> NoReturn:
    """Serve the request of `start` and those that follow it, until the scheduler hangs up."""
    channel = Channel(descriptors[0])
    gate = TRACKER.gate = Gate(channel, scene, root, descriptors[1:])

    def start_request(start: StartWorker) -> None:
        """Reset the worker's state, and serve a request in a new thread."""
        gate.begin_request(start)
        for set_up in TRACKER.request_setups:
            set_up(gate)
        isolate_request(start.seed)
        stub.begin_request(start.seed)
        # A new thread has no running event loop, no Flask context and no Django connection.
        threading.Thread(target=serve, args=(start.request,)).start()

    def serve(request: Request) -> None:
        """Run one request, send its response to the scheduler, and start the next if there is one."""
        try:
            status, body, location, cookies = _answer(gate, send, request)
            response = Response(status, body, *gate.describe_error(status), stub.effects())
            response.effect_count = stub.count
            response.location = location
            response.cookies = [*cookies]
            if isinstance(following := gate.respond(response, close_own_connections), StartWorker):
                start_request(following)
        except Exception as error:
            gate.fail(f"its worker failed with {error!r}")

    try:
        for set_up in TRACKER.worker_setups:
            set_up(gate)
        stub = WorkerStub.current = WorkerStub(scene.stub_rules, gate)
        start_request(start)
        hang_up = select.poll()
        hang_up.register(channel.fileno(), select.POLLHUP)
        hang_up.poll()
    except BaseException as error:
        gate.fail(f"its worker failed with {error!r}")
    os._exit(0)


def _answer(gate: Gate, send: Sender, request: Request) -> Answer:
    """Send a request to the application and return its status and body. An exception counts as status 500."""

    async def finish(pending: Awaitable[Answer]) -> Answer:
        """Await the response and, if it is a success, run the hooks for the end of a request."""
        answer = await pending
        for end in TRACKER.request_endings if answer[0] < FIRST_REFUSAL_STATUS else ():
            if inspect.isawaitable(ending := end()):
                await ending
        return answer

    try:
        answer = send(request)
        if inspect.isawaitable(answer):
            # The loop is not closed: that would wait for tasks which a server leaves running.
            return asyncio.new_event_loop().run_until_complete(finish(answer))
        for end in TRACKER.request_endings if answer[0] < FIRST_REFUSAL_STATUS else ():
            if inspect.iscoroutine(ending := end()):
                asyncio.run(ending)
        return Answer(*answer)
    except BaseException as error:
        gate.error = gate.error or error
        return Answer(500)


def _revive_thread_pools() -> None:
    """Let executors start new threads; they still count on those that the fork has left behind."""
    real_submit = ThreadPoolExecutor.submit

    def submit(executor: Any, /, *arguments: Any, **options: object) -> Any:
        """Submit work to an executor, first resetting it if its threads were lost in the fork."""
        if not all(thread.is_alive() for thread in executor._threads):
            executor._threads = set()
            executor._idle_semaphore = threading.Semaphore(0)
            executor._work_queue = type(executor._work_queue)()
        return real_submit(executor, *arguments, **options)

    ThreadPoolExecutor.submit = submit  # type: ignore[method-assign]


def _shorten_sleeps() -> None:
    """Tell the scheduler of each sleep, so that it can recognize a request that polls for a lock."""
    real_sleep = time.sleep
    real_async_sleep = asyncio.sleep

    def sleep(seconds: Any) -> None:
        """Sleep only briefly, and note that the request has slept."""
        if TRACKER.gate is not None:
            TRACKER.gate.has_slept = True
        real_sleep(min(seconds, MAX_SLEEP_SECONDS))

    async def async_sleep(delay: float, result: object = None) -> Any:
        """Sleep as `asyncio.sleep` does, and note that the request has slept."""
        if TRACKER.gate is not None and delay > 0:
            TRACKER.gate.has_slept = True
        return await real_async_sleep(delay, result)

    time.sleep = sleep
    asyncio.sleep = async_sleep
