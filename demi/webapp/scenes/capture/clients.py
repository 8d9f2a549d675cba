"""Notice the requests of test clients, and send such requests again inside a worker."""

from __future__ import annotations

import asyncio
import copy
import io
import json
import sys
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any
from urllib.parse import quote

from demi.webapp.scenes.capture.django_hooks import authenticated_user
from demi.webapp.scenes.capture.gate import Gate
from demi.webapp.scenes.capture.procedures import MalformedDocumentError, find_procedure, status_of
from demi.webapp.scenes.capture.recorder import Recorder
from demi.webapp.scenes.capture.routes import RouteNames
from demi.webapp.scenes.capture.tracking import TRACKER
from demi.webapp.scenes.messages import Answer, Observation, Request

ANSWER_BYTES_MAX = 20_000
"""A longer response is not searched for the ids that later requests of its test use."""

Headers = Sequence[tuple[str, str]]
_UNPREFIXED_HEADERS = ("CONTENT_TYPE", "CONTENT_LENGTH")
_TRANSPORT_METHODS = ("handle_request", "handle_async_request", "send")


class ClientHooks:
    """Wraps the point at which each supported client hands a request to the application."""

    def __init__(self, recorder: Recorder) -> None:
        self._recorder = recorder
        self._routes = RouteNames()
        TRACKER.worker_setups.append(_note_flask_errors)

    def by_module(self) -> dict[str, Callable[[Any], None]]:
        """Return, for each module of a test client, the function that hooks it."""
        return {
            "django.test.client": self._hook_django,
            "werkzeug.test": self._hook_werkzeug,
            "webtest.app": self._hook_webtest,
            "falcon.testing.client": self._hook_falcon,
            "starlette.testclient": self._hook_starlette,
            "httpx": self._hook_httpx,
            "httpx2": self._hook_httpx,
        }

    def _hook_django(self, module: Any) -> None:
        """Patch Django's test client so that its requests are observed and can be sent again."""
        real = module.ClientHandler.__call__

        def call(handler: Any, environ: dict[str, Any]) -> object:
            """Handle a request of Django's test client, and report it to the recorder."""
            if not self._recorder.is_listening:
                return real(handler, environ)
            if handler._middleware_chain is None:  # Load it once, instead of in every worker.
                handler.load_middleware()
            request = self._read_environ(environ, handler)
            user = getattr(handler, "_force_user", None)
            if getattr(user, "pk", None) is not None and hasattr(user, "_meta"):
                request.forced_user = user._meta.label, str(user.pk)  # type: ignore[union-attr]

            def send(again: Request) -> Answer:
                """Send a recorded request through Django's handler, as its forced user if it has one."""
                if again.forced_user:  # Load the user anew, as real authentication does.
                    model = sys.modules["django.apps"].apps.get_model(again.forced_user[0])
                    handler._force_user = model._base_manager.filter(
                        pk=again.forced_user[1]
                    ).first()
                elif hasattr(handler, "_force_user"):
                    handler._force_user = None if request.forced_user else user
                response = real(handler, _environ_of(again, environ))
                return _django_answer(again, response)

            problem = self._name_procedure(request)
            with self._recorder.observing(request, send, problem) as observation:
                databases = sys.modules["django.db"].connections.settings.values()
                observation.atomic_requests = any(
                    entry.get("ATOMIC_REQUESTS") for entry in databases
                )
                response = real(handler, environ)
                _note_answer(observation, _django_answer(request, response))
                observation.user = authenticated_user(getattr(response, "wsgi_request", None))
            return response

        module.ClientHandler.__call__ = call

    def _hook_werkzeug(self, module: Any) -> None:
        """Patch Werkzeug's (and so Flask's) test client so that its requests are observed."""
        real = module.run_wsgi_app
        module.run_wsgi_app = lambda app, *rest, **options: real(
            self._observe_wsgi(app), *rest, **options
        )

    def _hook_webtest(self, module: Any) -> None:
        """Patch WebTest's client so that its requests are observed."""
        real = module.TestRequest.call_application

        def call_application(
            request: object, application: object, *rest: object, **options: object
        ) -> object:
            """Let WebTest call the application through the observing wrapper."""
            return real(request, self._observe_wsgi(application), *rest, **options)

        module.TestRequest.call_application = call_application

    def _hook_falcon(self, module: Any) -> None:
        """Patch Falcon's test client so that its requests to a WSGI application are observed."""
        real = module.simulate_request

        def simulate_request(app: object, *rest: object, **options: object) -> object:
            """Let Falcon call the application through the observing wrapper."""
            if module._is_asgi_app(app):
                return real(app, *rest, **options)
            self._routes.read_table(app)
            return real(self._observe_wsgi(app), *rest, **options)

        module.simulate_request = simulate_request

    def _hook_starlette(self, module: Any) -> None:
        """Patch Starlette's `TestClient` so that its requests are observed."""
        # Before 0.21 the client was built on requests, and before 0.15 it had no portal.
        transport = getattr(module, "_TestClientTransport", None) or module._ASGIAdapter
        _wrap_app(transport, self._observe_asgi)
        if (real := getattr(module.TestClient, "_portal_factory", None)) is None:
            return

        def portal_factory(client: Any) -> object:
            """Return the client's event loop portal, making a new one in a worker, which lacks the
            old one's thread.
            """
            if TRACKER.gate is not None:  # The thread of the client's event loop was not forked.
                client.portal = None
            return real(client)

        module.TestClient._portal_factory = portal_factory

    def _hook_httpx(self, module: Any) -> None:
        """Patch the ASGI and WSGI transports of httpx so that their requests are observed."""
        _wrap_app(module.ASGITransport, self._observe_asgi)
        _wrap_app(module.WSGITransport, self._observe_wsgi)

    def _read_environ(self, environ: dict[str, Any], app: Any) -> Request:
        """Convert a WSGI environ to a `Request`, leaving its body readable for the application."""
        length = str(environ.get("CONTENT_LENGTH") or "0")
        body = environ["wsgi.input"].read(int(length)) if length.isdecimal() else b""
        if body:
            environ["wsgi.input"] = io.BytesIO(body)
        method = environ["REQUEST_METHOD"]
        path = environ.get("PATH_INFO", "")
        request = Request(self._routes.name(method, path, app), method, path, body=body)
        for name, value in environ.items():
            if not isinstance(value, str) or (not value.isascii() and not _is_encodable(value)):
                continue
            if name.startswith("HTTP_") and name[5:] in _UNPREFIXED_HEADERS and name[5:] in environ:
                request.environ[name] = value  # It must not replace the variable that counts.
            elif name.startswith("HTTP_") or name in _UNPREFIXED_HEADERS:
                request.headers.append(
                    (name.removeprefix("HTTP_").replace("_", "-").lower(), value)
                )
            elif name == "QUERY_STRING":
                request.query = value
            elif name not in ("PATH_INFO", "REQUEST_METHOD", "REQUEST_URI", "RAW_URI"):
                request.environ[name] = value
        return request

    def _name_procedure(self, request: Request) -> str:
        """Add to a request's operation what it calls at its URL. Return why it cannot be raced, if so."""
        try:
            request.protocol, name = find_procedure(request)
        except MalformedDocumentError as error:
            return f"its GraphQL document is malformed: {error}"
        request.operation += f"#{name}" * bool(name)
        return ""

    def _observe_wsgi(self, app: Any) -> object:
        """Return a WSGI application that reports each request to the recorder and then calls `app`."""

        def observed(environ: dict[str, Any], start_response: Any) -> object:
            """Call the WSGI application, reporting the request and its status to the recorder."""
            if not self._recorder.is_listening:
                return app(environ, start_response)
            request = self._read_environ(environ, app)
            original = dict(environ)
            problem = self._name_procedure(request)
            headers = list[tuple[str, str]]()
            with self._recorder.observing(
                request, lambda again: _send_wsgi(app, again, original), problem
            ) as seen:

                def note_status(status: str, fields: Any, *rest: Any, **options: object) -> object:
                    """Record the response status, then call the real `start_response`."""
                    seen.status = int(status[:3])
                    headers[:] = fields
                    return start_response(status, fields, *rest, **options)

                chunks = app(environ, note_status)
                # A response without a length may be a stream, which the test must read by itself.
                if _is_json(headers) and _header(headers, "content-length"):
                    chunks = _ReadResponse(chunks)
                body = b"".join(chunks) if isinstance(chunks, list) else b""
                _note_answer(seen, _answer(request, seen.status, headers, body))
                return chunks

        return observed

    def _observe_asgi(self, app: Any) -> object:
        """Return an ASGI application that reports each HTTP request to the recorder and then calls `app`."""

        async def observed(scope: dict[str, Any], receive: Any, send: Any) -> None:
            """Call the ASGI application, reporting the request and its status to the recorder."""
            if scope["type"] != "http" or not self._recorder.is_listening:
                await app(scope, receive, send)
                return
            messages = [await receive()]
            while messages[-1].get("more_body"):
                messages.append(await receive())
            method = scope["method"]
            path = scope["path"]
            request = Request(
                self._routes.name(method, path, app),
                method,
                path,
                scope["query_string"].decode("latin-1"),
                [
                    (name.decode("latin-1"), value.decode("latin-1"))
                    for name, value in scope["headers"]
                ],
                b"".join(message.get("body", b"") for message in messages),
            )
            original = {name: copy.copy(value) for name, value in scope.items()}
            problem = self._name_procedure(request)
            response = _AsgiResponse()

            async def receive_again() -> object:
                """Return the request's messages that were already read, and then any further ones."""
                return messages.pop(0) if messages else await receive()

            async def note_status(message: dict[str, Any]) -> None:
                """Record the response status, then send the ASGI message."""
                seen.status = message.get("status", seen.status)
                await response.add(message)
                await send(message)

            with self._recorder.observing(
                request, lambda again: _send_asgi(app, again, original), problem
            ) as seen:
                await app(scope, receive_again, note_status)
                _note_answer(seen, response.as_answer(request))
                if "path_params" in scope:
                    request.operation = self._routes.learn(method, path, scope["path_params"])
                    self._name_procedure(request)

        return observed


class _ReadResponse(list[bytes]):
    """The body of a WSGI response that has been read, and that its client still has to close."""

    def __init__(self, chunks: Any) -> None:
        super().__init__(chunks)
        self.close = getattr(chunks, "close", lambda: None)


class _AsgiResponse:
    """Collects the status, the headers and the JSON body of an ASGI response."""

    def __init__(self) -> None:
        self._status = 500
        self._body = bytearray()
        self._headers: list[tuple[str, str]] = []

    async def add(self, message: dict[str, Any]) -> None:
        """Take a message of the application."""
        if message["type"] == "http.response.start":
            self._status = message["status"]
            fields = message["headers"] = list(message.get("headers", ()))
            self._headers = [
                (name.decode("latin-1"), text.decode("latin-1")) for name, text in fields
            ]
        elif _is_json(self._headers):
            self._body.extend(message.get("body", b""))

    def as_answer(self, request: Request) -> Answer:
        """Return the response so far."""
        return _answer(request, self._status, self._headers, bytes(self._body))


def _is_encodable(text: str) -> bool:
    """Return whether a string has no surrogates, so that it can be encoded as UTF-8."""
    return not any("\ud800" <= character <= "\udfff" for character in text)


def _wrap_app(transport: object, observe: Callable[[Any], Any]) -> None:
    """Make a transport call its application through `observe`, while `transport.app` stays what it was."""
    name = next(name for name in _TRANSPORT_METHODS if name in vars(transport))
    real = getattr(transport, name)

    def handle(self: Any, *arguments: object, **options: object) -> object:
        """Handle a request with a copy of the transport whose application is observed."""
        observed = object.__new__(
            type(self)
        )  # `copy` would lose attributes of an adapter of requests.
        vars(observed).update(vars(self), app=observe(self.app))
        return real(observed, *arguments, **options)

    setattr(transport, name, handle)


def _header(headers: Headers, name: str) -> str:
    """Return the value of a response's header, or ""."""
    return next((str(value) for other, value in headers if other.lower() == name), "")


def _is_json(headers: Headers) -> bool:
    """Return whether a response declares its body as JSON."""
    return "json" in _header(headers, "content-type")


def _answer(request: Request, status: int, headers: Headers, body: bytes) -> Answer:
    """Return a response with its decoded JSON body, and with the status that this body stands for."""
    data = None
    if _is_json(headers):
        with suppress(ValueError, RecursionError):
            data = json.loads(body, parse_int=lambda text: int(text) if len(text) < 19 else text)
    cookies = [value for name, value in headers if name.lower() == "set-cookie"]
    status = status_of(request.protocol, status, data)
    return Answer(status, data, _header(headers, "location"), cookies)


def _django_answer(request: Request, response: Any) -> Answer:
    """Convert a response of Django, which keeps its cookies apart from its headers."""
    cookies = [("set-cookie", cookie.OutputString()) for cookie in response.cookies.values()]
    body = b"" if response.streaming else response.content
    return _answer(request, response.status_code, [*response.items(), *cookies], body)


def _note_answer(observation: Observation, answer: Answer) -> None:
    """Record the response that a request got in its test."""
    text = json.dumps(answer.body).encode()
    observation.status = answer.status
    observation.location = answer.location if answer.location.isascii() else ""
    observation.answer = text if len(text) <= ANSWER_BYTES_MAX else b""


def _environ_of(request: Request, original: dict[str, object]) -> dict[str, object]:
    """Build the WSGI environ for a request, reusing the non-string entries of the test's original environ."""
    objects = {
        name: value
        for name, value in original.items()
        if not isinstance(value, str) and not name.startswith(("werkzeug.", "webob."))
    }
    environ = objects | request.environ
    for name, value in request.headers:
        variable = name.upper().replace("-", "_")
        environ[variable if variable in _UNPREFIXED_HEADERS else f"HTTP_{variable}"] = value
    return environ | {
        "REQUEST_METHOD": request.method,
        "PATH_INFO": request.path,
        "QUERY_STRING": request.query,
        "CONTENT_LENGTH": str(len(request.body)),
        "wsgi.input": io.BytesIO(request.body),
        "wsgi.errors": io.StringIO(),
    }


def _note_flask_errors(gate: Gate) -> None:
    """Learn the exception behind a status 500, which Flask does not pass on to its caller."""
    if (flask := sys.modules.get("flask")) is None:
        return
    # Extensions replace the public methods on each application, so only this one sees every exception.
    real = flask.Flask._find_error_handler

    def find_error_handler(app: object, error: Exception, *rest: object) -> object:
        """Record the exception that Flask is about to handle, then find its handler."""
        gate.handled_error = getattr(error, "original_exception", None) or error
        return real(app, error, *rest)

    flask.Flask._find_error_handler = find_error_handler


def _send_wsgi(app: Any, request: Request, original: dict[str, Any]) -> Answer:
    """Send a request to a WSGI application, and return the status and the JSON body."""
    started = []
    written: list[bytes] = []

    def start_response(status: str, headers: Any, error: object = None) -> object:
        """Record the status and headers of a WSGI response, and return its `write` function."""
        started.append((int(status[:3]), headers))
        return written.append

    chunks = app(_environ_of(request, original), start_response)
    body = b"".join([*chunks, *written])
    if hasattr(chunks, "close"):
        chunks.close()
    return _answer(request, *started[-1], body)


async def _send_asgi(app: Any, request: Request, original: dict[str, object]) -> Answer:
    """Send a request to an ASGI application, and return the status and the JSON body."""
    headers = [pair for pair in request.headers if pair[0] != "content-length"]
    headers.append(("content-length", str(len(request.body))))
    scope = original | {
        "method": request.method,
        "path": request.path,
        "raw_path": quote(request.path).encode(),
        "query_string": request.query.encode("latin-1"),
        "headers": [(name.encode("latin-1"), value.encode("latin-1")) for name, value in headers],
    }
    incoming = [{"type": "http.request", "body": request.body}]
    response = _AsgiResponse()

    async def receive() -> object:
        """Return the request body once, and then wait forever, like a client that stays connected."""
        return incoming.pop() if incoming else await asyncio.Future()

    await app(scope, receive, response.add)
    return response.as_answer(request)
