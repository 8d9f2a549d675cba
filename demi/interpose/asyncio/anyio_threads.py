"""Run the functions that anyio gives to worker threads, such as the `def` endpoints of FastAPI.

On a host with threads they run in a simulated thread, within anyio's capacity limiter, and can call
back into the loop with `anyio.from_thread`. On other hosts they run inline. anyio 3 and 4 both work.
"""

from __future__ import annotations

import contextvars
import importlib
import sys
from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import Any

from demi.interpose.asyncio.host import HOST, Host
from demi.interpose.asyncio.host_threads import thread_name
from demi.interpose.python.locks import Local

_patched: list[None] = []
_thread_locals = Local()


def patch_anyio() -> None:
    """Replace anyio's worker threads for good, if it is loaded. Outside of hosts nothing changes."""
    if "anyio" not in sys.modules or _patched:
        return
    _patched.append(None)
    module: Any = importlib.import_module("anyio._backends._asyncio")
    _separate_thread_locals(sys.modules["anyio._core._eventloop"].threadlocals)
    (_patch_version_4 if hasattr(module, "AsyncIOBackend") else _patch_version_3)(module)


def _separate_thread_locals(original: object) -> None:
    """Give anyio a thread-local object that tells simulated threads apart."""
    importlib.import_module("anyio.from_thread")
    for name, module in sys.modules.copy().items():
        if name.startswith("anyio.") and vars(module).get("threadlocals") is original:
            vars(module)["threadlocals"] = _thread_locals


def _patch_version_4(module: Any) -> None:
    """Patch anyio 4 to run its worker-thread functions in simulated threads."""
    backend = module.AsyncIOBackend
    real = backend.run_sync_in_worker_thread

    async def run_sync(
        func: Any, args: Any, abandon: bool = False, limiter: object = None, **options: object
    ) -> object:
        """Replace anyio 4's `run_sync_in_worker_thread`; outside a host, call the original."""
        host = HOST.get()
        if host is None:
            return await real(
                func, args, *([] if options else [abandon]), limiter=limiter, **options
            )
        abandon = abandon or any(options.values())  # its keyword was renamed in anyio 4.1
        await backend.checkpoint()
        loop = module.get_running_loop()

        def claim(scope: object) -> AbstractContextManager[object]:
            """Return a context manager that marks the current thread as an anyio worker."""
            _thread_locals.current_cancel_scope = scope
            worker: AbstractContextManager[object] = module.claim_worker_thread(backend, loop)
            return worker

        return await _run_in_thread(host, func, args, abandon, limiter, claim)

    backend.run_sync_in_worker_thread = staticmethod(run_sync)


def _patch_version_3(module: Any) -> None:
    """Patch anyio 3 to run its worker-thread functions in simulated threads."""
    real = module.run_sync_in_worker_thread

    async def run_sync(
        func: Any, *args: Any, cancellable: bool = False, limiter: object = None
    ) -> object:
        """Replace anyio 3's `run_sync_in_worker_thread`; outside a host, call the original."""
        host = HOST.get()
        if host is None:
            return await real(func, *args, cancellable=cancellable, limiter=limiter)
        await module.checkpoint()
        loop = module.get_running_loop()

        def claim(scope: object) -> AbstractContextManager[object]:
            """Return a context manager that marks the current thread as an anyio worker."""
            _thread_locals.loop = loop
            worker: AbstractContextManager[object] = module.claim_worker_thread("asyncio")
            return worker

        return await _run_in_thread(host, func, args, cancellable, limiter, claim)

    module.run_sync_in_worker_thread = run_sync


async def _run_in_thread(
    host: Host,
    function: Callable[..., Any],
    args: tuple[Any, ...],
    abandon_on_cancel: bool,
    limiter: Any,
    claim: Callable[[Any], AbstractContextManager[object]],
) -> object:
    """Implement `anyio.to_thread.run_sync` with a simulated thread, honouring the capacity limiter.

    `claim(cancel_scope)` marks the running thread as one of anyio's workers.
    """
    threads = host.loop.threads
    if threads is None:
        return contextvars.copy_context().run(function, *args)
    anyio = sys.modules["anyio"]
    borrower = object()
    limiter = limiter or sys.modules["anyio.to_thread"].current_default_thread_limiter()
    try:
        limiter.acquire_on_behalf_of_nowait(borrower)
    except anyio.WouldBlock:
        await limiter.acquire_on_behalf_of(borrower)
    try:
        with anyio.CancelScope(shield=not abandon_on_cancel) as scope:
            worker_scope = scope if abandon_on_cancel else scope._parent_scope or scope

            def work() -> object:
                """Call the function as an anyio worker thread, outside any async library."""
                if "sniffio" in sys.modules:
                    sys.modules["sniffio"].current_async_library_cvar.set(None)
                with claim(worker_scope):
                    return function(*args)

            return await threads.submit(host, work, name=thread_name(function))
    finally:
        limiter.release_on_behalf_of(borrower)
