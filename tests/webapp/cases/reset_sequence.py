"""Correct.  The sequence was moved behind the seed rows."""

import psycopg
from fastapi import FastAPI
from psycopg.rows import dict_row

URL = "postgresql://postgres@localhost/app"
app = FastAPI()


def db(**options):
    return psycopg.connect(URL, row_factory=dict_row, **options)


with db() as c:
    c.execute("""CREATE TABLE IF NOT EXISTS members(id serial PRIMARY KEY, name text);
        INSERT INTO members VALUES (1, 'admin'), (2, 'demo') ON CONFLICT DO NOTHING;
        ALTER SEQUENCE members_id_seq RESTART WITH 100""")


@app.post("/members")
def join(name: str):
    with db() as c:
        c.execute("INSERT INTO members(name) VALUES (%s)", (name,))
