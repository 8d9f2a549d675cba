"""Lets an application declare a REST interface. It is not served, since no input sends web requests."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeVar
from unittest.mock import Mock

Handler = TypeVar("Handler")


class ControllerBase:
    """The base class of request handlers, which are never created."""


class Response:
    """What a request handler returns."""


class WSGIApplication:
    """The context `wsgi`, which accepts handlers and routes and ignores them."""

    def __init__(self) -> None:
        self.mapper = Mock()
        self.registory: dict[str, Any] = {}  # Ryu spells it so.

    def register(self, controller: type, data: object = None) -> None:
        """Accept a class of request handlers."""


def route(*arguments: object, **options: object) -> Callable[[Handler], Handler]:
    """Return a decorator that leaves a request handler as it is."""
    return lambda handler: handler
