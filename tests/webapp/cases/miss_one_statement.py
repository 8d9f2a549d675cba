"""Wrong: INSERT ... WHERE NOT EXISTS is not atomic under READ COMMITTED."""

import psycopg
from fastapi import FastAPI
from psycopg.rows import dict_row

URL = "postgresql://postgres@localhost/app"
app = FastAPI()


def db(**options):
    return psycopg.connect(URL, row_factory=dict_row, **options)


with db() as c:
    c.execute("""CREATE TABLE IF NOT EXISTS members(id serial PRIMARY KEY, name text)""")


@app.post("/members")
def join(name: str):
    with db(autocommit=True) as c:
        made = c.execute(
            "INSERT INTO members(name) SELECT %(n)s::text WHERE NOT EXISTS (SELECT FROM members WHERE name = %(n)s)",
            {"n": name},
        )
        return {"created": made.rowcount}
