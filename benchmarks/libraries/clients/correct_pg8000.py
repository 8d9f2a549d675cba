"""A correct client: its requests are idempotent, have a timeout, and are repeated until they succeed."""

import time

import pg8000.native


def retry(request):
    while True:
        try:
            with pg8000.native.Connection("postgres", ssl_context=False, timeout=2) as db:
                return db.run(request)
        except Exception:
            time.sleep(1)


print("set up", flush=True)
retry("CREATE TABLE IF NOT EXISTS jobs AS SELECT 1")
assert retry("SELECT * FROM jobs") == [[1]]
