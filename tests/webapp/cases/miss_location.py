"""Wrong: the Location header of a 201 names somebody else's row."""

from database import db
from fastapi import FastAPI, Response

app = FastAPI()


with db() as c:
    c.executescript("""CREATE TABLE IF NOT EXISTS files(id INTEGER PRIMARY KEY, name)""")


@app.post("/files")
def create(name: str):
    with db() as c:
        c.execute("INSERT INTO files(name) VALUES (?)", (name,))
        (made,) = c.execute("SELECT max(id) FROM files").fetchone()
    return Response(status_code=201, headers={"Location": f"/files/{made}"})
