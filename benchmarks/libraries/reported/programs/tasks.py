"""A Celery worker, and a client that sends it a task every few seconds."""

import contextlib
import itertools
import os
import sys
import time

from celery import Celery

app = Celery("tasks", broker=os.environ["BROKER"])
app.conf.worker_redirect_stdouts = False


@app.task(name="work")
def work(number):
    print("done", number, flush=True)


if sys.argv[1] == "work":
    app.worker_main(["worker", "--concurrency=1"])
else:
    for number in itertools.count(1):
        time.sleep(3)
        with contextlib.suppress(Exception):  # Redis may be down.
            work.delay(number)
            print("sent", number, flush=True)
