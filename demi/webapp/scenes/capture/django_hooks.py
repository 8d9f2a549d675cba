"""Observe Django's connections to database servers, and point those of a worker at the copies."""

from __future__ import annotations

import sys
from importlib import import_module
from typing import Any

from demi.databases.model import MYSQL, POSTGRES, Address, SceneError, Snapshot
from demi.webapp.scenes.capture.gate import Gate
from demi.webapp.scenes.capture.tracking import TRACKER, Source, postgres_address, snapshot_server
from demi.webapp.scenes.messages import RETURNED, Answer

_ENGINES = {"postgresql": (POSTGRES, 5432), "mysql": (MYSQL, 3306)}
_FAILED_TRANSACTION = 3
"""libpq's PQTRANS_INERROR."""
_PLACE_OPTIONS: tuple[str, ...] = (
    *("pool", "sslmode", "ssl", "ssl_mode", "unix_socket", "host", "hostaddr", "port"),
)


class DjangoSource(Source):
    """The database server of one of Django's connections."""

    def __init__(self, database: Any) -> None:
        self._database = database
        self.address = _configured_address(database)
        if self.address.engine == POSTGRES:
            self.address = postgres_address(database.connection, self.address)

    def snapshot(self) -> Snapshot:
        """Dump the database as the test sees it. Raise SceneError if its transaction has failed."""
        database = self._database
        connections = sys.modules["django.db"].connections
        if primary := database.settings_dict.get("TEST", {}).get("MIRROR"):
            database = connections[primary]  # A replica does not see the test's open transaction.
        status = getattr(getattr(database.connection, "info", None), "transaction_status", None)
        # Django's own flag stays set on the object that some projects put in a replica's place.
        if database.needs_rollback if status is None else status == _FAILED_TRANSACTION:
            raise SceneError("the transaction of its test has failed")
        is_open = database.connection is not None and not database.autocommit
        return snapshot_server(self.address, database.connection if is_open else None)


def _configured_address(database: Any) -> Address:
    """Return the server address in the settings of a Django database connection."""
    engine, default_port = _ENGINES[database.vendor]
    settings = database.settings_dict
    host = settings["OPTIONS"].get("unix_socket") or settings["HOST"] or "localhost"
    port = int(settings["PORT"] or default_port)
    return Address(
        engine, settings["NAME"] or "", host, port, settings["USER"], settings["PASSWORD"] or ""
    )


def hook_cursors(module: Any) -> None:
    """Patch the cursors of `django.db.backends.utils` so that their statements are reported."""

    def wrap(real: Any) -> object:
        """Wrap a cursor method so that each statement is reported before it runs."""

        def execute(cursor: Any, sql: Any, *arguments: Any) -> object:
            """Report the statement to the tracker or, in a worker, to the scheduler, and then run it."""
            database = cursor.db
            if database.vendor in _ENGINES and database.settings_dict["NAME"]:
                if TRACKER.gate is not None:
                    TRACKER.gate.announce_call()
                else:
                    source = vars(database).get("_demi_source")
                    if source is None or source.address.database != database.settings_dict["NAME"]:
                        source = database._demi_source = DjangoSource(database)
                    TRACKER.note(source, str(sql))
            return real(cursor, sql, *arguments)

        return execute

    for name in ("_execute", "_executemany"):
        setattr(module.CursorWrapper, name, wrap(getattr(module.CursorWrapper, name)))
    TRACKER.worker_setups.append(_set_up_worker)


def _set_up_worker(gate: Gate) -> None:
    """Point a worker's Django connections at the database copies.

    The request runs in a new thread, for which Django opens new connections by itself.
    """
    # A project may use Django for its tasks or commands only, and never load a backend.
    wrapper = import_module("django.db.backends.base.base").BaseDatabaseWrapper
    connections = sys.modules["django.db"].connections
    for alias in connections:  # A test may have put another connection in a replica's place.
        connections.settings[alias] = connections[alias].settings_dict

    def redirect(database: Any) -> None:
        """Change a connection's settings so that it connects to the proxy of the database copy."""
        if database.vendor in _ENGINES:
            address = _configured_address(database)
            settings = database.settings_dict | {"HOST": "127.0.0.1", "PORT": gate.port_of(address)}
            dropped = _PLACE_OPTIONS
            if login := gate.login_of(address):
                settings |= {"USER": login.user, "PASSWORD": login.password}
                dropped += ("user", "password", "passwd")
            options = {k: v for k, v in settings["OPTIONS"].items() if k not in dropped}
            database.settings_dict = settings | {"OPTIONS": options}

    def announce(database: Any) -> None:
        """Tell the scheduler which source line is about to use the database."""
        if database.vendor in _ENGINES:
            gate.announce_call()

    _call_before(wrapper, "connect", redirect)
    _call_before(wrapper, "_commit", announce)
    _call_before(wrapper, "_rollback", announce)
    queryset = import_module("django.db.models.query").QuerySet
    _call_before(queryset, "select_for_update", lambda _: setattr(gate, "asks_row_lock", True))
    if local_cache := sys.modules.get("django.core.cache.backends.locmem"):
        lock = "cache.add() on the local-memory cache"
        _call_before(local_cache.LocMemCache, "add", lambda _: setattr(gate, "process_lock", lock))

    def note_error(**_: object) -> None:
        """Record the exception that is being handled, unless one is recorded already."""
        gate.error = gate.error or sys.exception()

    sys.modules["django.core.signals"].got_request_exception.connect(note_error, weak=False)


def authenticated_user(request: object) -> tuple[str, str, str] | None:
    """Return the table, the key column and the key of the user whom a request has loaded, if any."""
    attributes = getattr(request, "__dict__", {})
    for user in map(attributes.get, ("user", "_cached_user")):
        # Asking the lazy `request.user` for anything but its type would run a query.
        meta = getattr(type(user), "_meta", None)
        if meta is not None and (key := vars(user).get(meta.pk.attname)) is not None:
            return meta.db_table, meta.pk.column, str(key)
    return None


def log_in(key: str, cookies: str) -> Answer:
    """In a worker, open a session for a user as `force_login` does, and return its cookie.

    It gets the data of the session in `cookies`, such as the steps of a checkout.
    """
    client, earlier = (sys.modules["django.test.client"].Client() for _ in range(2))
    model = sys.modules["django.contrib.auth"].get_user_model()
    client.force_login(model._base_manager.get(pk=key))
    if cookies:
        earlier.cookies.load(cookies)
        session = client.session
        session.update({**dict(earlier.session.items()), **dict(session.items())})
        session.save()
        client.cookies[import_module("django.conf").settings.SESSION_COOKIE_NAME] = (
            session.session_key
        )
    return Answer(RETURNED, cookies=[cookie.OutputString() for cookie in client.cookies.values()])


def _call_before(owner: type, method: str, action: Any) -> None:
    """Patch a method so that `action(instance)` runs before each call."""
    real = getattr(owner, method)

    def call(instance: Any, *arguments: object, **options: object) -> object:
        """Run the action on the instance, then the real method."""
        action(instance)
        return real(instance, *arguments, **options)

    setattr(owner, method, call)
