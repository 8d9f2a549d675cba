"""Prepare a Django application for a search, and let clients log in although it has no user yet.

The server that demi puts around the application answers one more path. A request to it creates a superuser
and a session in the run's copy of the database, as Django's test client does with `force_login`. Because it
is a request, it is part of the trace and is repeated by every replay.

Like `routes.py`, this module runs in the application's interpreter and imports only the standard library.
"""

from __future__ import annotations

import importlib
import json
import logging
from collections.abc import Callable, Iterable
from typing import Any

from demi.webapp.route_tables import find_applications, framework_of
from demi.webapp.routes import TEST_LOGIN_PATH

WsgiApp = Callable[[Any, Any], Iterable[bytes]]


def is_django(app: object) -> bool:
    """Return whether an application is a Django one, possibly wrapped in middleware."""
    return any(framework_of(inner) == "django.BaseHandler" for _, inner in find_applications(app))


def with_test_login(app: WsgiApp) -> WsgiApp:
    """Return a WSGI application that also serves `TEST_LOGIN_PATH`."""

    def serve(environ: Any, start_response: Any) -> Iterable[bytes]:
        """Log in a test user at `TEST_LOGIN_PATH`, and pass all other requests to the application."""
        if environ["PATH_INFO"] != TEST_LOGIN_PATH:
            return app(environ, start_response)
        try:
            cookie, body = _log_in(
                importlib.import_module("django.core.handlers.wsgi").WSGIRequest(environ)
            )
        finally:
            importlib.import_module("django.db").close_old_connections()
        _warm_up(app, environ, cookie)
        start_response("200 OK", [("content-type", "application/json"), ("set-cookie", cookie)])
        return [json.dumps(body).encode()]

    return serve


def _warm_up(app: WsgiApp, environ: dict[str, object], cookie: str) -> None:
    """Send the new user's first request through the middleware, to a path that has no view.

    Middleware often creates a profile or settings on first use. A user who has signed up has these rows;
    without them, their race would appear under every operation and hide all others.
    """
    debug = vars(importlib.import_module("django.views.debug"))
    not_found = importlib.import_module("django.http").HttpResponseNotFound
    request = {"REQUEST_METHOD": "GET", "CONTENT_LENGTH": "0", "HTTP_COOKIE": cookie}
    slow_page = debug["technical_404_response"]
    debug["technical_404_response"] = lambda *_: not_found()
    try:
        response: Any = app(environ | request, lambda *_: None)
        getattr(response, "close", lambda: None)()
    finally:
        debug["technical_404_response"] = slow_page


def simplify_error_reports() -> None:
    """Answer an exception with its name, and log it only to streams and files.

    With `DEBUG`, Django's page is slow to render, shows the settings, and has memory addresses that no
    replay repeats. A log handler that stores or mails the error would turn each error into wrong state.
    """
    server_error = importlib.import_module("django.http").HttpResponseServerError

    def respond(request: object, kind: type, *_: object, status_code: int = 500) -> object:
        """Return a plain-text error response that names only the exception type."""
        return server_error(kind.__name__, content_type="text/plain", status=status_code)

    vars(importlib.import_module("django.views.debug"))["technical_500_response"] = respond
    for logger in ("django.request", "django", ""):
        for handler in logging.getLogger(logger).handlers:
            if not isinstance(handler, logging.StreamHandler):
                handler.addFilter(_is_not_about_a_request)


def _is_not_about_a_request(record: logging.LogRecord) -> bool:
    """Return whether a log record comes from a logger other than `django.request`."""
    return record.name != "django.request"


def _log_in(request: Any) -> tuple[str, dict[str, str]]:
    """Return the session cookie of a new user, and its token if REST framework's tokens are installed."""
    auth = importlib.import_module("django.contrib.auth")
    apps = importlib.import_module("django.apps").apps
    settings = importlib.import_module("django.conf").settings
    user = _create_user(auth.get_user_model(), **json.loads(request.body))
    request.session = importlib.import_module(settings.SESSION_ENGINE).SessionStore()
    backends = settings.AUTHENTICATION_BACKENDS
    auth.login(
        request,
        user,
        next((name for name in backends if name.endswith("ModelBackend")), backends[0]),
    )
    request.session.save()
    body = {}
    if apps.is_installed("rest_framework.authtoken"):
        body["token"] = apps.get_model("authtoken", "Token").objects.get_or_create(user=user)[0].key
    return f"{settings.SESSION_COOKIE_NAME}={request.session.session_key}", body


def _create_user(model: Any, username: str, password: str) -> object:
    """Create or update an active Django superuser with this name and password, and return it."""
    email = f"{username}@example.com"
    login_field = model.USERNAME_FIELD
    name = email if "mail" in login_field else username
    user = model._default_manager.filter(**{login_field: name}).first() or model(
        **{login_field: name}
    )
    wanted = {
        model.get_email_field_name(): email,
        "is_active": True,
        "is_staff": True,
        "is_superuser": True,
    }
    for field in model._meta.concrete_fields:
        if field.name in wanted:
            setattr(user, field.name, wanted[field.name])
    user.set_password(password)
    user.save()
    return user
