"""Wrong: a quota of five is passed; four uses have to come first."""

from database import db
from fastapi import FastAPI, HTTPException

app = FastAPI()


with db() as c:
    c.executescript("""CREATE TABLE IF NOT EXISTS uses(id INTEGER PRIMARY KEY)""")


@app.post("/uses")
def use():
    with db() as c:
        if c.execute("SELECT count(*) FROM uses").fetchone()[0] >= 5:
            raise HTTPException(400, "quota used up")
        c.execute("INSERT INTO uses DEFAULT VALUES")
