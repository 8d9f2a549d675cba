"""See the outgoing calls and jobs that a test has mocked, which therefore never reach demi's stub."""

from __future__ import annotations

import json
import re
import sys
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any
from urllib.parse import urlencode

from demi.webapp.outside.stub import SAFE_METHODS, LostResponseError
from demi.webapp.scenes.capture.effects import Job, WorkerStub, enqueue
from demi.webapp.scenes.capture.task_queues import job_of_call
from demi.webapp.scenes.capture.tasks import name_of
from demi.webapp.scenes.capture.tracking import TRACKER

_HTTP_LIBRARIES = ("requests", "httpx", "httpx2")
_HTTP_METHODS = ("post", "put", "patch", "delete")
_PROVIDERS = ("stripe", "braintree", "razorpay", "mollie", "paypalrestsdk", "twilio", "sendgrid")
"""Libraries whose calls reach a service that charges or notifies."""
_PROVIDER_CALL = re.compile(r"create|capture|confirm|refund|sale|send|charge")
_CELERY_METHODS = ("delay", "apply_async")
_TASK_METHODS = (*_CELERY_METHODS, "send", "send_with_options", "enqueue", "aenqueue", "schedule")
_QUEUE_METHODS = ("enqueue", "enqueue_job", "send_task")
_PATCH = "_demi_patch"
"""The attribute of a mock that holds the object and the name that it is under, and the original."""
_LOST = "demi has lost the response"


def by_module() -> dict[str, Callable[[Any], None]]:
    """Return, for each module through which mocked calls pass, the function that hooks it."""
    return {
        "requests.sessions": _hook_requests,
        "httpx._client": _hook_httpx,
        "httpx2._client": _hook_httpx,
        "unittest.mock": _hook_mock,
        "mock.mock": _hook_mock,
    }


class _OutgoingCall:
    """A context around an HTTP call that records it afterwards, unless it has reached the stub."""

    def __init__(self, method: str, url: object, headers: Mapping[str, str], body: object) -> None:
        self._method = method.upper()
        self._url = str(url)
        self._headers = headers
        self._body = body
        self._count = 0

    def __enter__(self) -> None:
        if WorkerStub.current is not None:
            WorkerStub.current.note_caller()
            self._count = WorkerStub.current.count
        elif self._method not in SAFE_METHODS:
            TRACKER.note_effect(f"{self._method} {self._url.split('/')[2:3]}")

    def __exit__(self, kind: object, *error: object) -> None:
        stub = WorkerStub.current
        if kind is None and stub is not None and stub.count == self._count:
            body = self._body.encode() if isinstance(self._body, str) else self._body
            headers = {str(name).lower(): str(value) for name, value in self._headers.items()}
            stub.respond(self._method, self._url, headers, body if isinstance(body, bytes) else b"")


def _timeout_of(library: str) -> Exception:
    """Return the exception that a library raises if no response arrives."""
    module = sys.modules.get(library)
    owners = module, getattr(module, "error", None)
    kinds = (
        getattr(owner, name, None)
        for name in ("ReadTimeout", "APIConnectionError")
        for owner in owners
    )
    error: Exception = next(filter(None, kinds), ConnectionError)(_LOST)
    return error


def _hook_requests(module: Any) -> None:
    """Watch requests above its adapters, which `responses`, requests-mock and VCR.py replace."""
    real = module.Session.send

    def send(session: object, request: Any, **options: object) -> object:
        """Send a request."""
        try:
            with _OutgoingCall(request.method, request.url, request.headers, request.body):
                return real(session, request, **options)
        except LostResponseError:
            raise _timeout_of("requests") from None

    module.Session.send = send


def _hook_httpx(module: Any) -> None:
    """Watch httpx above its transports, which RESPX and pytest-httpx replace."""
    real = module.Client._send_single_request
    real_async = module.AsyncClient._send_single_request
    library = module.__name__.partition(".")[0]

    def watch(request: Any) -> _OutgoingCall:
        """Return the context for a request."""
        return _OutgoingCall(
            request.method, request.url, request.headers, vars(request).get("_content")
        )

    def send(client: object, request: Any) -> object:
        """Send a request."""
        try:
            with watch(request):
                return real(client, request)
        except LostResponseError:
            raise _timeout_of(library) from None

    async def send_async(client: object, request: Any) -> object:
        """Send a request from a coroutine."""
        try:
            with watch(request):
                return await real_async(client, request)
        except LostResponseError:
            raise _timeout_of(library) from None

    module.Client._send_single_request = send
    module.AsyncClient._send_single_request = send_async


def _hook_mock(module: Any) -> None:
    """Remember what each `patch` replaces, and recognize the calls of mocks that stand for an effect."""
    real_enter = module._patch.__enter__
    real_call = module.CallableMixin._mock_call

    def enter(patch: Any) -> object:
        """Apply a patch."""
        double = real_enter(patch)
        inner = vars(double).get("mock", double) if type(double) is type(enter) else double
        if isinstance(inner, module.NonCallableMock):
            vars(inner)[_PATCH] = patch.target, patch.attribute, patch.temp_original
        return double

    def call(double: Any, /, *values: Any, **named: Any) -> object:
        """Call a mock."""
        __tracebackhide__ = True
        if TRACKER.observation is None and WorkerStub.current is None:
            return real_call(double, *values, **named)
        job = None
        library = ""
        outgoing = None
        with suppress(Exception):  # A mock may replace anything, and its test must go on.
            owner, names, original = _replaced_by(double)
            if not names[-1].startswith("__"):
                job = _job_of(owner, names, original, values, named)
                library, outgoing = _call_of(owner, names, original, values, named)
        if job is not None:
            return enqueue(job, lambda: real_call(double, *values, **named), is_mocked=True)
        if outgoing is None:
            return real_call(double, *values, **named)
        try:
            with outgoing:
                return real_call(double, *values, **named)
        except LostResponseError:
            raise _timeout_of(library) from None

    module._patch.__enter__ = enter
    module.CallableMixin._mock_call = call


def _replaced_by(double: Any) -> tuple[Any, list[str], Any]:
    """Return what a mock or its outermost parent replaces: the owner, the names from there to the mock,
    and the original. Both are None for a mock that no `patch` has installed.
    """
    names: list[str] = []
    while (
        _PATCH not in vars(double) and (parent := vars(double).get("_mock_new_parent")) is not None
    ):
        names.insert(0, vars(double).get("_mock_new_name") or "")
        double = parent
    owner, name, original = vars(double).get(
        _PATCH, (None, vars(double).get("_mock_name") or "", None)
    )
    return owner, [str(name), *names], original


def _task_name(value: Any) -> str:
    """Return the name of the task that an object of some queue is, or ""."""
    library = type(value).__module__.partition(".")[0]
    if library in ("django", "django_tasks") and hasattr(value, "aenqueue"):
        return name_of(value.func)
    if library in ("unittest", "mock") or not callable(value):
        return ""
    if type(value).__name__ == "function":
        return name_of(value) if "delay" in vars(value) else ""
    task = getattr(value, "_demi_task", None)
    return task.name if isinstance(getattr(task, "name", None), str) else ""  # type: ignore[union-attr]


def _job_of(
    owner: Any, names: list[str], original: Any, values: tuple[Any, ...], named: dict[str, Any]
) -> Job | None:
    """Return the job that the call of a mock stands for, if any."""
    method = names[-1]
    if method in _TASK_METHODS:
        task = _task_name(owner) if len(names) == 1 else _task_name(original) * (len(names) == 2)
        if task or method in _CELERY_METHODS:
            return job_of_call(task or ".".join(names[:-1]) or "of a mock", method, values, named)
    if method in _QUEUE_METHODS and values and (isinstance(values[0], str) or callable(values[0])):
        task = values[0] if isinstance(values[0], str) else name_of(values[0])
        return job_of_call(
            task, "apply_async" if method == "send_task" else method, values[1:], named
        )
    if len(names) > 1:
        return None
    if type(original).__name__ == "TaskWrapper":  # Calling a task of Huey enqueues it.
        return Job(_task_name(original), values, named)
    used = getattr(getattr(original, "__code__", None), "co_names", ())
    if {*used} & {*_CELERY_METHODS, "send_task"} and "on_commit" not in used:
        return Job(f"of {name_of(original)}", values, named, "the mocked function enqueues its job")
    return None


def _call_of(
    owner: Any, names: list[str], original: Any, values: tuple[Any, ...], named: dict[str, Any]
) -> tuple[str, _OutgoingCall | None]:
    """Return the library that a mock replaces, and the outgoing call that it stands for, if any."""
    places = (
        getattr(entry, name, "")
        for entry in (original, owner)
        for name in ("__module__", "__name__")
    )
    libraries = (place.partition(".")[0] for place in places if isinstance(place, str))
    library = next((name for name in libraries if name in (*_HTTP_LIBRARIES, *_PROVIDERS)), "")
    texts = [value for value in (*values, named.get("url")) if isinstance(value, str)]
    if library in _HTTP_LIBRARIES and texts:
        method = texts.pop(0).lower() if names[-1] == "request" and texts[1:] else names[-1]
        data = named.get("data")
        headers = named.get("headers")
        body = urlencode(data) if isinstance(data, dict) else data
        if "json" in named:
            body = json.dumps(named["json"], default=str)
        if method in _HTTP_METHODS:
            return library, _OutgoingCall(
                method, texts[0], headers if isinstance(headers, dict) else {}, body
            )
    if library in _PROVIDERS and _PROVIDER_CALL.fullmatch(names[-1]):
        path = ".".join([getattr(owner, "__name__", ""), *names][isinstance(owner, type(sys)) :])
        body = json.dumps(named, default=lambda value: type(value).__name__)
        return library, _OutgoingCall("POST", f"https://{library}/{path}", {}, body)
    return library, None
