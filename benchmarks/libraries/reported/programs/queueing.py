"""An RQ worker, and a client that enqueues a job and a second one that depends on it."""

import sys
import time

from redis import Redis
from rq import Queue, Worker

queue = Queue(connection=Redis(sys.argv[2]))
if sys.argv[1] == "work":
    Worker([queue], connection=queue.connection).work()
else:
    first = queue.enqueue("os.getpid")
    second = queue.enqueue("os.getpid", depends_on=first)
    time.sleep(5)
    if first.get_status() == "finished":
        print("the second job is", second.get_status())
