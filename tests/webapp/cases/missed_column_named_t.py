"""Wrong: two rows get the same number, in a table that has a column named t."""

import psycopg
from fastapi import FastAPI

app = FastAPI()


def db():
    return psycopg.connect("postgresql://shop@localhost/shop", autocommit=True)


with db() as c:
    c.execute("CREATE TABLE IF NOT EXISTS orders (id serial PRIMARY KEY, n int, t text)")


@app.post("/numbers")
def draw():
    with db() as c:
        (n,) = c.execute("SELECT count(*) FROM orders").fetchone()
        c.execute("INSERT INTO orders VALUES (DEFAULT, %s, 'x')", (n,))
    return {}
