"""A job that has succeeded is later moved to the registry of failed jobs."""

import time

from redis import Redis
from rq import Queue, Worker

queue = Queue(connection=Redis())
while not Worker.count(queue=queue):
    time.sleep(1)
print("set up", flush=True)
job = queue.enqueue("time.sleep", 29.9)  # A worker sends a heartbeat for its job every 30 seconds.
time.sleep(150)
queue.started_job_registry.cleanup()
assert not (job.id in queue.failed_job_registry and job.id in queue.finished_job_registry)
