"""What threads leave behind in a SQLite database, with which another one then has to live."""

import sqlite3
import time

KEPT = []


def connect(seconds=0.0, **options):
    return sqlite3.connect("left.db", timeout=seconds, **options)


def prepare():
    db = connect()
    db.execute("CREATE TABLE seats (name TEXT UNIQUE)")
    db.executemany("INSERT INTO seats VALUES (?)", [("ann",), ("bob",)])
    db.commit()
    db.close()


def fails(cursor):
    try:
        cursor.execute("INSERT INTO seats VALUES ('ann')")
    except sqlite3.IntegrityError as error:
        return error


# each leaves something, and returns what is kept of it


def closed_after_an_error_that_is_kept():
    db = connect()
    if db.execute("SELECT 1 FROM seats WHERE name = 'cat'").fetchone():
        return None
    error = fails(db)
    db.close()
    return error


def closed_before_the_cursor_of_a_traceback():
    db = connect()
    error = fails(db.cursor())
    db.close()
    return error


def closed_before_the_cursor_of_an_error():
    db = connect()
    cursor = db.cursor()
    fails(cursor)
    db.close()
    return cursor


def closed_in_the_handler():
    db = connect()
    try:
        db.cursor().execute("INSERT INTO seats VALUES ('ann')")
    except sqlite3.IntegrityError:
        db.close()
        return connect().execute("DELETE FROM seats").rowcount


def not_closed():
    connect().execute("INSERT INTO seats VALUES ('cat')")


def not_closed_and_failed():
    fails(connect())


def not_closed_and_kept():
    db = connect()
    db.execute("INSERT INTO seats VALUES ('cat')")
    return db


def not_closed_in_an_error_that_is_raised():
    db = connect()
    db.execute("INSERT INTO seats VALUES ('cat')")
    raise LookupError("nobody handles it")


def rows_still_to_be_read():
    cursor = connect().execute("SELECT * FROM seats")
    cursor.fetchone()
    return cursor


def all_rows_read():
    cursor = connect().execute("SELECT * FROM seats")
    cursor.fetchall()
    return cursor


def rows_of_a_committed_transaction():
    db = connect()
    cursor = db.execute("SELECT * FROM seats")
    db.execute("INSERT INTO seats VALUES ('cat')")
    try:
        db.commit()
    except sqlite3.OperationalError:
        db.rollback()
    return cursor


def a_transaction_that_has_read():
    db = connect(isolation_level=None)
    db.execute("BEGIN")
    db.execute("SELECT * FROM seats").fetchall()
    return db


def a_transaction_that_has_begun():
    db = connect(isolation_level=None)
    db.execute("BEGIN")
    return db


def rolled_back():
    db = connect()
    db.execute("INSERT INTO seats VALUES ('cat')")
    db.rollback()
    return db


def a_script():
    db = connect()
    db.executescript("CREATE TABLE rows (a); BEGIN; INSERT INTO rows VALUES (';'); -- the end")
    return db


# ---- and what the next one is told


def write():
    """Rows that it then sees, or the error."""
    db = connect(0.3)
    try:
        db.executemany("INSERT INTO seats VALUES (?)", iter([("dan",), ("eve",)]))
        db.commit()
        return [name for (name,) in db.execute("SELECT name FROM seats ORDER BY name")]
    except sqlite3.OperationalError as error:
        return str(error)
    finally:
        db.close()


def add(name):
    db = connect(5.0)
    count = db.execute("INSERT INTO seats VALUES (?)", (name,)).rowcount
    db.commit()
    return count


# ---- who waits for a lock, and who is told at once


INSERT = "INSERT INTO seats VALUES ('fay')"
SELECT = "SELECT * FROM seats"
WRITES, READS = ("BEGIN IMMEDIATE",), ("BEGIN", SELECT)


def waits(other, before, last, level):
    """Does the last statement wait for another connection, which has a lock by its own statements?

    The first row of what is selected is read.
    """
    holder, db = connect(isolation_level=None), connect(0.2, isolation_level=level)
    for sql in other:
        holder.execute(sql).fetchone()
    cursors = [db.execute(sql) for sql in before]
    began = time.monotonic()
    try:
        db.execute(last)
        return "free"
    except sqlite3.OperationalError as error:
        assert str(error) == "database is locked"
        return time.monotonic() - began > 0.1
    finally:
        del cursors
        db.close()
        holder.close()
