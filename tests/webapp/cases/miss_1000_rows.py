"""Wrong: a duplicate row, in a table that begins with 1,000 rows."""

from database import db
from fastapi import FastAPI

app = FastAPI()


with db() as c:
    c.executescript("""CREATE TABLE IF NOT EXISTS subscribers(id INTEGER PRIMARY KEY, name);
    WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 1000)
    INSERT INTO subscribers SELECT i, 'old' || i FROM n WHERE NOT EXISTS (SELECT 1 FROM subscribers)""")


@app.post("/subscribers")
def subscribe(name: str):
    with db() as c:
        if not c.execute("SELECT 1 FROM subscribers WHERE name = ?", (name,)).fetchone():
            c.execute("INSERT INTO subscribers(name) VALUES (?)", (name,))
