"""Bug: an unlogged table is expected to survive a crash. pg8000 comes with demi."""

import time

import pg8000.native


def run(statement):
    while True:
        try:
            with pg8000.native.Connection("postgres", host="localhost", ssl_context=False) as db:
                return db.run(statement)
        except Exception:
            time.sleep(1)


run("CREATE UNLOGGED TABLE IF NOT EXISTS jobs AS SELECT 1")
time.sleep(1)
assert run("SELECT * FROM jobs"), "the job is gone"
