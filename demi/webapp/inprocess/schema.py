"""The tables that an application expects, where its own instructions would have somebody make them.

Models know their tables, so what a README asks for (`flask init-db`, `alembic upgrade head`,
`manage.py migrate`) can be done once, before the first run.  It happens on a host, so in no real database.
"""

from __future__ import annotations

import gc
import importlib
import sys
from typing import Any


def objects_of(module: str, name: str) -> list[Any]:
    """All objects of a class, where its module is loaded."""
    kind = getattr(sys.modules.get(module), name, None)
    return [] if kind is None else [one for one in gc.get_objects() if isinstance(one, kind)]


def make_tables(app: Any) -> None:
    """Add the tables that are missing in SQLite files."""
    if type(app).__module__.startswith("django"):
        databases = importlib.import_module("django.db").connections
        if any(databases[alias].vendor not in ("sqlite", "unknown") for alias in databases):
            return  # Only SQLite files are copies; a migration may also touch its other databases.
        call = importlib.import_module("django.core.management").call_command
        call("migrate", run_syncdb=True, verbosity=0, interactive=False)
        return
    extension: Any = getattr(app, "extensions", {}).get("sqlalchemy")
    if hasattr(extension, "create_all"):  # Flask-SQLAlchemy
        with app.app_context():
            if all(str(engine.url).startswith("sqlite") for engine in extension.engines.values()):
                extension.create_all()
        return
    described = [one for one in objects_of("sqlalchemy", "MetaData") if one.tables]
    for engine in objects_of("sqlalchemy.engine", "Engine"):
        path = engine.url.database
        if engine.url.get_backend_name() == "sqlite" and path and "memory" not in path:
            plain = importlib.import_module("sqlalchemy").create_engine(f"sqlite:///{path}")
            for one in described:
                one.create_all(plain)
            plain.dispose()
