"""Correct: a background task finishes the job after the answer."""

from database import db
from fastapi import BackgroundTasks, FastAPI

app = FastAPI()


with db() as c:
    c.executescript("""CREATE TABLE IF NOT EXISTS jobs(id INTEGER PRIMARY KEY, state)""")


def work(job):
    with db() as c:
        c.execute("UPDATE jobs SET state = 'running' WHERE id = ?", (job,))
        c.execute("UPDATE jobs SET state = 'done' WHERE id = ?", (job,))


@app.post("/jobs", status_code=202)
def submit(tasks: BackgroundTasks):
    with db() as c:
        job = c.execute("INSERT INTO jobs(state) VALUES ('queued')").lastrowid
    tasks.add_task(work, job)
    return {"id": job}


@app.get("/jobs")
def jobs():
    with db() as c:
        return [dict(r) for r in c.execute("SELECT * FROM jobs")]
