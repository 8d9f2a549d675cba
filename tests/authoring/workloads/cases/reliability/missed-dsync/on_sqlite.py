"""SQLite, with its syncs switched off unless it is `fixed`."""

import os
import sqlite3
import sys

from base import serve

db = sqlite3.connect("data", isolation_level=None)
db.execute("pragma journal_mode = wal")
db.execute(f"pragma synchronous = {'full' if 'fixed' in sys.argv else 'off'}")
db.execute("create table if not exists entries (value text)")
os.sync()
serve(
    add=lambda value: db.execute("insert into entries values (?)", [value]).fetchall(),
    read=lambda: [value for (value,) in db.execute("select value from entries")],
)
