"""Wrong: an e-mail goes out twice; the mailer is a list in memory."""

from database import db
from fastapi import FastAPI

app = FastAPI()


with db() as c:
    c.executescript(
        """CREATE TABLE IF NOT EXISTS invoice(id INTEGER PRIMARY KEY, sent); INSERT OR IGNORE INTO invoice VALUES (1, 0)"""
    )


mails = []


@app.post("/invoice/send")
def send():
    with db() as c:
        if not c.execute("SELECT sent FROM invoice").fetchone()[0]:
            mails.append("your invoice")
            c.execute("UPDATE invoice SET sent = 1")
    return {"sent": True}
