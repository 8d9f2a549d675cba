"""Create the tables that an application expects, where its README would have the user do it.

`flask init-db`, `alembic upgrade head` or `manage.py migrate` is done once, before the first run. It happens
on a simulated host, so only copies of SQLite files are changed.
"""

from __future__ import annotations

import gc
import importlib
import sys
from collections.abc import Collection
from contextlib import suppress
from typing import Any

from demi.core.errors import DemiError, TargetError
from demi.webapp.django_login import is_django
from demi.webapp.exceptions import describe_exception
from demi.webapp.route_tables import find_applications, framework_of

_SYSTEM_SCHEMAS = ("pg_catalog", "information_schema", "sys")


class MigrationError(TargetError):
    """The application was imported, but its tables could not be created."""


def objects_of(module: str, name: str) -> list[Any]:
    """Return all instances of a class, if its module is loaded.

    Only types are tested, since `isinstance` would wake lazy proxies.
    """
    wanted = getattr(sys.modules.get(module), name, None)
    return (
        []
        if wanted is None
        else [entry for entry in gc.get_objects() if issubclass(type(entry), wanted)]
    )


def make_tables(app: object, roots: Collection[str]) -> None:
    """Add the tables that are missing in the application's SQLite files. Raises MigrationError."""
    try:
        if is_django(app):
            _migrate_django()
        elif not _create_flask_tables(app) and not _migrates_itself(roots):
            _create_sqlalchemy_tables(app)
        if "sqlalchemy.orm" in sys.modules:
            with suppress(
                Exception
            ):  # only saves time in each run; the application reports its own errors
                sys.modules["sqlalchemy.orm"].configure_mappers()
    except DemiError:
        raise
    except Exception as error:
        raise MigrationError(
            f"the migration of demi's copy of the database failed: {describe_exception(error)}",
            where="manage.py migrate" if is_django(app) else "MetaData.create_all",
            remedy="create the tables by hand; demi then begins every run with a copy of that database",
        ) from error


def _migrate_django() -> None:
    """Run Django's migrations, if all configured databases are SQLite."""
    databases = importlib.import_module("django.db").connections
    vendors = {databases[alias].vendor for alias in databases}
    # Only SQLite files are copies; a migration may also touch its other databases.
    if "sqlite" in vendors and vendors <= {"sqlite", "unknown"}:
        call = importlib.import_module("django.core.management").call_command
        call("migrate", run_syncdb=True, verbosity=0, interactive=False)


def _create_flask_tables(outer: Any) -> bool:
    """Create the tables of Flask-SQLAlchemy, and return whether the application uses it."""
    for _, app in find_applications(outer):
        state = app.extensions.get("sqlalchemy") if framework_of(app) == "flask.Flask" else None
        extension: Any = getattr(state, "db", state)  # before version 3, it is wrapped
        if hasattr(extension, "create_all"):
            with app.app_context():
                engines = getattr(extension, "engines", None) or {None: extension.engine}
                if all(str(engine.url).startswith("sqlite") for engine in engines.values()):
                    extension.create_all()
            return True
    return False


def _migrates_itself(roots: Collection[str]) -> bool:
    """Return whether the application imports Alembic's commands, which would fail on existing tables."""
    command = sys.modules.get("alembic.command")
    own = (module for name, module in sys.modules.copy().items() if name.partition(".")[0] in roots)
    wanted = () if command is None else (id(command), id(command.upgrade))
    return any(id(value) in wanted for module in own for value in vars(module).values())


def _database_urls(outer: Any) -> list[Any]:
    """Return the URLs of SQLAlchemy's engines or, if none exists yet, those in Flask's settings."""
    if engines := objects_of("sqlalchemy.engine", "Engine"):
        return [engine.url for engine in engines]
    return [
        sys.modules["sqlalchemy.engine"].make_url(value)
        for _, app in find_applications(outer)
        if framework_of(app) == "flask.Flask" and "sqlalchemy.engine" in sys.modules
        for name, value in app.config.items()
        if "DATABASE" in name and isinstance(value, str) and value.startswith("sqlite:")
    ]


def _create_sqlalchemy_tables(app: Any) -> None:
    """Create the missing tables of all SQLAlchemy metadata in each SQLite file that an engine uses."""
    schemas = [
        metadata
        for metadata in objects_of("sqlalchemy", "MetaData")
        if metadata.tables and str(metadata.schema).lower() not in _SYSTEM_SCHEMAS
    ]
    for url in _database_urls(app):
        path = url.database
        if url.get_backend_name() == "sqlite" and path and "memory" not in path:
            plain = importlib.import_module("sqlalchemy").create_engine(f"sqlite:///{path}")
            for metadata in schemas:
                metadata.create_all(
                    plain, [table for table in metadata.tables.values() if not table.schema]
                )
            plain.dispose()
