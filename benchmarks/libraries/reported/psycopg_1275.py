"""psycopg #1275: the cancellation of a task that uses a pool is swallowed."""

import os
import sys

import demi
from demi.targets.sql import postgres

CLIENT = demi.Server(
    f"{sys.executable} programs/querying.py {{db}}",
    environment={"PYTHONPATH": os.environ.get("PYTHONPATH", "")},
    ends=True,
    fatal="was swallowed",
)
target = demi.processes("psycopg_1275", {"db": lambda: postgres.server(""), "client": CLIENT})
