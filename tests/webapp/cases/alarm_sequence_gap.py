"""Correct: SERIALIZABLE with retries; the reference is made of an id, and a failed try leaves a gap."""

import psycopg
from fastapi import FastAPI, HTTPException
from psycopg.rows import dict_row

URL = "postgresql://postgres@localhost/app"
app = FastAPI()


def db(**options):
    return psycopg.connect(URL, row_factory=dict_row, **options)


with db() as c:
    c.execute("""CREATE TABLE IF NOT EXISTS guests(id serial PRIMARY KEY, name text)""")


@app.post("/guests")
def enter(name: str):
    for _ in range(5):
        try:
            with db() as c:
                c.execute("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE")
                c.execute("SELECT count(*) FROM guests")
                row = c.execute(
                    "INSERT INTO guests(name) VALUES (%s) RETURNING id", (name,)
                ).fetchone()
            return {"reference": f"G-{row['id']:05}"}
        except psycopg.errors.SerializationFailure:
            continue
    raise HTTPException(503)
