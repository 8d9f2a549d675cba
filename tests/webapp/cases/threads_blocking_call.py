"""Wrong: a payment is sent twice, in a background task, to a provider on loopback."""

from database import db
from fastapi import BackgroundTasks, FastAPI

app = FastAPI()


with db() as c:
    c.executescript(
        """CREATE TABLE IF NOT EXISTS invoice(id INTEGER PRIMARY KEY, sent); INSERT OR IGNORE INTO invoice VALUES (1, 0)"""
    )


def charge():
    import http.client

    provider = http.client.HTTPConnection("127.0.0.1", 18931, timeout=2)
    provider.request("POST", "/charges", "{}")
    provider.getresponse()


@app.post("/invoice/pay")
def pay(tasks: BackgroundTasks):
    with db() as c:
        if not c.execute("SELECT sent FROM invoice").fetchone()[0]:
            tasks.add_task(charge)
            c.execute("UPDATE invoice SET sent = 1")
    return {"paid": True}
