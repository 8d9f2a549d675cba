"""Celery #8030: a worker stays idle after Redis was restarted."""

import os
import sys

import demi

ENVIRONMENT = {"PYTHONPATH": os.environ.get("PYTHONPATH", ""), "BROKER": "redis://{redis}"}
RUN = f"{sys.executable} programs/tasks.py"

target = demi.processes(
    "celery_8030",
    {
        "redis": "redis-server --protected-mode no",
        "worker": demi.Server(
            f"{RUN} work", environment=ENVIRONMENT, shows={"done": r"done (\d+)"}
        ),
        "client": demi.Server(
            f"{RUN} send", environment=ENVIRONMENT, shows={"sent": r"sent (\d+)"}
        ),
    },
    faults={"crash": ["redis"]},
    items=(1, 1),
    steps=800,
)


@target.eventually
def tasks_are_done(view):
    if not view["worker"]:  # It exits if Redis crashes during its start, which is another matter.
        return None
    sent, done = int(view["client"].sent or 0), int(view["worker"].done or 0)
    return f"the last task that was done is number {done}" if done < sent else None
