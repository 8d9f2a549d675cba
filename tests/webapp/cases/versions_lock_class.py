"""Correct.  From Python 3.13 on, threading.Lock is a class."""

import threading

from fastapi import FastAPI

app = FastAPI()
lock: threading.Lock | None = threading.Lock()
state = {"n": 0}


@app.post("/add")
def add():
    with lock:
        state["n"] += 1
        return dict(state)
