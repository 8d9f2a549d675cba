"""Two DBOS processes take workflows from one queue, which the first of them fills."""

import os
import signal
import time

from dbos import DBOS, Queue

is_first = os.fork() > 0
time.sleep(0 if is_first else 1)
DBOS(
    config={
        "name": "runners",
        "system_database_url": "sqlite:///system.sqlite",
        "run_admin_server": False,
        "executor_id": "first" if is_first else "second",
    }
)
queue = Queue("work")


@DBOS.workflow()
def work(number):
    print("ran", number, flush=True)


DBOS.launch()
for number in range(4 if is_first else 0):
    time.sleep(1.3)
    queue.enqueue(work, number)
signal.pause()
