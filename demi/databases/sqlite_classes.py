"""Subclass the connections and cursors of `sqlite3`, so that each statement passes through a callback.

This file is also loaded into an application's own interpreter, and must be used there before `sqlite3` is
imported. So it imports neither that module nor anything outside the standard library.
"""

from __future__ import annotations

from _thread import get_ident
from collections.abc import Callable
from functools import cache, partial
from typing import Any

Around = Callable[..., Any]
"""Gets the connection, the name of the method, a function that calls that method, and its arguments.

The methods are those of `_STATEMENTS`, whose first argument is the SQL, and `commit` and `rollback`.
"""
_STATEMENTS = "execute", "executemany", "executescript"


@cache
def intercepting_connection(
    base: Any, around: Around, target: Callable[[Any], Any] | None = None
) -> Any:
    """Return a subclass of a connection class whose statements pass through `around`.

    `target` returns the connection that is to be used in place of a given one.
    """
    module = __import__("_sqlite3")
    used = target or (lambda connection: connection)

    def cursor(self: Any, factory: Any = None) -> Any:
        """Return a cursor whose statements pass through the callback."""
        if factory is None and base.cursor is not module.Connection.cursor:
            own = base.cursor(used(self))  # The application's own class chooses the cursor.
            kind: Any = type(own)
            if kind is not module.Cursor and issubclass(kind, module.Cursor):
                own.__class__ = _intercepting_cursor(kind, around)
            elif kind is module.Cursor:
                own, row_factory = plain_cursor(self), own.row_factory
                own.row_factory = row_factory
            return own
        factory = factory or module.Cursor
        is_class = isinstance(factory, type)
        return base.cursor(
            used(self), _intercepting_cursor(factory, around) if is_class else factory
        )

    def plain_cursor(self: Any) -> Any:
        """Return the kind of cursor that `Connection.execute` would create."""
        return module.Connection.cursor(used(self), _intercepting_cursor(module.Cursor, around))

    def replace(name: str) -> Callable[..., Any]:
        """Return the replacement of a method that runs statements."""

        def method(self: Any, *arguments: Any, **options: Any) -> Any:
            if name in _STATEMENTS and getattr(base, name) is getattr(module.Connection, name):
                return getattr(plain_cursor(self), name)(*arguments, **options)
            own = used(self)
            return _intercept(
                around, own, name, partial(getattr(base, name), own, **options), arguments
            )

        return method

    methods = {name: replace(name) for name in (*_STATEMENTS, "commit", "rollback")}
    return type("Connection", (base,), {**methods, "cursor": cursor})


@cache
def _intercepting_cursor(base: Any, around: Around) -> Any:
    """Return a subclass of a cursor class whose statements pass through `around`."""

    def replace(name: str) -> Callable[..., Any]:
        """Return the replacement of a method that runs statements."""

        def method(self: Any, *arguments: Any, **options: Any) -> Any:
            call = partial(getattr(base, name), self, **options)
            return _intercept(around, self.connection, name, call, arguments)

        return method

    return type("Cursor", (base,), {name: replace(name) for name in _STATEMENTS})


_busy: set[tuple[int, int]] = set()
"""The threads and connections of the calls that are inside their callback."""


def _intercept(
    around: Around, connection: Any, name: str, call: Callable[..., Any], arguments: tuple[Any, ...]
) -> Any:
    """Pass a call through the callback once, although the application's method may use another one."""
    key = get_ident(), id(connection)
    if key in _busy or (name in _STATEMENTS and not arguments):
        return call(*arguments)
    _busy.add(key)
    try:
        return around(connection, name, call, *arguments)
    finally:
        _busy.discard(key)
