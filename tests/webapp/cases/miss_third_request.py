"""Wrong: a room for two takes a third guest."""

import psycopg
from fastapi import FastAPI, HTTPException
from psycopg.rows import dict_row

URL = "postgresql://postgres@localhost/app"
app = FastAPI()


def db(**options):
    return psycopg.connect(URL, row_factory=dict_row, **options)


with db() as c:
    c.execute("""CREATE TABLE IF NOT EXISTS guests(id serial PRIMARY KEY)""")


@app.post("/guests")
def enter():
    with db() as c:
        if c.execute("SELECT count(*) AS n FROM guests").fetchone()["n"] >= 2:
            raise HTTPException(400, "full")
        c.execute("INSERT INTO guests DEFAULT VALUES")
