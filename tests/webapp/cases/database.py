"""The SQLite connection of the cases, which is copied beside each of them."""

import sqlite3
from contextlib import contextmanager


@contextmanager
def db(begin=None):
    connection = sqlite3.connect("app.db", isolation_level=None)
    connection.row_factory = sqlite3.Row
    try:
        if begin:
            connection.execute(begin)
        yield connection
        if begin:
            connection.execute("COMMIT")
    finally:
        connection.close()
