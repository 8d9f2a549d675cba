"""Keep a replay from removing a test database that Django's `--keepdb` or `--reuse-db` has left."""

from __future__ import annotations

from typing import Any
from unittest import mock

CREATION_MODULE = "django.db.backends.base.creation"


class _DatabaseExists(Exception):
    """Raised in place of Django's question whether to remove an existing test database."""


def protect_kept_databases(module: Any) -> None:
    """Make Django use a test database that exists already, and leave it in place.

    A trace does not say whether the project keeps its test database, and that may have changed since.
    Django finds out for each of its backends, and then asks the user. A database that the replay itself
    creates is removed as usual.

    `module` is `CREATION_MODULE`, once the project has imported it. An import by demi would make the
    workers of any project look for Django's settings.
    """
    creation_class = module.BaseDatabaseCreation
    real_create = creation_class.create_test_db
    real_destroy = creation_class.destroy_test_db
    kept: set[str] = set()

    def create(creation: Any, verbosity: int = 1, autoclobber: bool = False, **options: Any) -> Any:
        """Create the test database, or use the existing one."""
        try:
            with mock.patch("builtins.input", side_effect=_DatabaseExists):
                return real_create(creation, verbosity, autoclobber=False, **options)
        except _DatabaseExists:
            kept.add(creation.connection.alias)
        return real_create(creation, verbosity, autoclobber=False, **options | {"keepdb": True})

    def destroy(
        creation: Any,
        old_database_name: str | None = None,
        verbosity: int = 1,
        keepdb: bool = False,
        suffix: str | None = None,
    ) -> Any:
        """Remove the test database, unless it was there before."""
        keepdb = keepdb or creation.connection.alias in kept
        return real_destroy(creation, old_database_name, verbosity, keepdb, suffix)

    creation_class.create_test_db = create
    creation_class.destroy_test_db = destroy
