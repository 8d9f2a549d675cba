"""The database of the applications, behind one helper, as many real projects have it."""

import sqlite3
from contextlib import closing, contextmanager


class Sqlite:
    conflict, lock = sqlite3.IntegrityError, ""

    def __init__(self, url):
        self.path = url.removeprefix("sqlite:///")

    def __call__(self, text, **values):
        with closing(sqlite3.connect(self.path, isolation_level=None)) as connection:
            return result_of(connection.execute(text, values))

    @contextmanager
    def transaction(self):
        with closing(sqlite3.connect(self.path, isolation_level=None)) as connection:
            connection.execute("BEGIN IMMEDIATE")
            yield lambda text, **values: result_of(connection.execute(text, values))
            connection.execute("COMMIT")


class Server:
    lock = " FOR UPDATE"

    def __init__(self, url):
        import sqlalchemy

        self.engine, self.text = sqlalchemy.create_engine(url), sqlalchemy.text
        self.conflict = sqlalchemy.exc.IntegrityError

    def __call__(self, text, **values):
        with self.transaction() as send:
            return send(text, **values)

    @contextmanager
    def transaction(self):
        def send(text, **values):
            result = connection.execute(self.text(text), values)
            return [*map(tuple, result)] if result.returns_rows else result.rowcount

        with self.engine.begin() as connection:
            yield send


def result_of(cursor):
    return cursor.fetchall() if cursor.description else cursor.rowcount


def connect(url):
    if url.startswith(("redis", "unix")):
        import redis

        return redis.Redis.from_url(url, decode_responses=True)
    return Sqlite(url) if url.startswith("sqlite") else Server(url)
