"""Open a connection of demi's own to a database server, with whichever driver the project has installed."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from importlib import import_module
from importlib.util import find_spec
from typing import Any

from demi.databases.model import MYSQL, POSTGRES, Address, SceneError

DRIVERS = {
    POSTGRES: ("psycopg", "psycopg2", "pg8000", "asyncpg"),
    MYSQL: ("pymysql", "MySQLdb", "mysql.connector", "asyncmy"),
}


class QueryError(SceneError):
    """A server has refused a connection or a statement of demi's own. `message` is its answer."""

    def __init__(self, engine: str, message: str) -> None:
        super().__init__(f"{engine} cannot be copied: {message}")
        self.message = message


class OwnConnection:
    """A database connection that demi itself opens, in autocommit mode.

    Every error of the driver becomes a `QueryError`.
    """

    def __init__(self, address: Address, database: str) -> None:
        """Connect to a database with the first installed driver; raise SceneError if there is none."""
        self._engine = address.engine
        installed = (name for name in DRIVERS[address.engine] if find_spec(name.partition(".")[0]))
        self._driver = next(installed, "")
        if not self._driver:
            raise SceneError(f"none of {', '.join(DRIVERS[address.engine])} is installed")
        self._loop = asyncio.new_event_loop() if self._driver.startswith("async") else None
        options = _connect_options(self._driver, address, database)
        self._connection = self._call(lambda: import_module(self._driver).connect(**options))
        if address.engine == POSTGRES and self._loop is None:
            self._connection.autocommit = True

    def query(self, sql: str) -> list[tuple[Any, ...]]:
        """Execute one statement, and return its rows."""
        if self._driver == "asyncpg":
            rows = self._call(lambda: self._connection.fetch(sql))
        else:
            cursor = self._connection.cursor()
            self._call(lambda: cursor.execute(sql))
            rows = self._call(cursor.fetchall) if cursor.description else []
        return [tuple(row) for row in rows]

    def close(self) -> None:
        """Close the connection, and its event loop if it has one."""
        self._call(self._connection.close)
        if self._loop is not None:
            self._loop.close()

    def _call(self, action: Callable[[], object]) -> Any:
        """Run a call of a synchronous or asynchronous driver, converting its errors to `QueryError`."""

        async def call() -> Any:
            """Run the action, and await its result if the driver is asynchronous."""
            result = action()
            return await result if isinstance(result, Awaitable) else result

        try:
            if self._loop is None:
                return action()
            # The calling thread may be running the event loop of a test.
            with ThreadPoolExecutor(1) as thread:
                return thread.submit(self._loop.run_until_complete, call()).result()
        except Exception as error:
            message = " ".join(str(error).split())[:200]
            raise QueryError(self._engine, message) from error


def _connect_options(driver: str, address: Address, database: str) -> dict[str, Any]:
    """Return the keyword arguments for the `connect` function of a driver."""
    options: dict[str, object] = {"host": address.host, "port": address.port, "user": address.user}
    options["dbname" if driver.startswith("psycopg") else "database"] = database
    if address.password:
        options["password"] = address.password
    if address.engine == MYSQL:
        options.update(autocommit=True, charset="utf8mb4")
        if address.host.startswith("/"):
            options.update(host="localhost", unix_socket=address.host)
    elif driver == "pg8000" and address.host.startswith("/"):
        options["unix_sock"] = f"{options.pop('host')}/.s.PGSQL.{address.port}"
    return options
