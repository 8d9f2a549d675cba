"""Wrong: a secret that may be read once is given to two readers."""

from database import db
from fastapi import FastAPI, HTTPException

app = FastAPI()


with db() as c:
    c.executescript("""CREATE TABLE IF NOT EXISTS notes(id INTEGER PRIMARY KEY, text)""")


@app.post("/notes")
def create(text: str):
    with db() as c:
        return {"id": c.execute("INSERT INTO notes(text) VALUES (?)", (text,)).lastrowid}


@app.delete("/notes/{note_id}")
def read_and_burn(note_id: int):
    with db() as c:
        row = c.execute("SELECT text FROM notes WHERE id = ?", (note_id,)).fetchone()
        if row is None:
            raise HTTPException(404)
        c.execute("DELETE FROM notes WHERE id = ?", (note_id,))
    return {"text": row[0]}
