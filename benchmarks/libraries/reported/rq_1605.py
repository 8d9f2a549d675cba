"""RQ #758 and #1605: a job stays deferred although its dependency has finished."""

import os
import sys

import demi

ENVIRONMENT = {"PYTHONPATH": os.environ.get("PYTHONPATH", "")}
RUN = f"{sys.executable} programs/queueing.py"

target = demi.processes(
    "rq_1605",
    {
        "redis": "redis-server --protected-mode no",
        "worker": demi.Server(f"{RUN} work {{redis}}", environment=ENVIRONMENT),
        "client": demi.Server(
            f"{RUN} enqueue {{redis}}", environment=ENVIRONMENT, ends=True, fatal="job is deferred"
        ),
    },
    steps=1000,
)
