"""Two processes hold the same file lock at once."""

import multiprocessing
import os
import time

from filelock import FileLock


def work():
    for _ in range(2):
        with FileLock("it.lock"):
            os.mkdir("holder")  # This fails if another process holds the lock, too.
            time.sleep(0.05)
            os.rmdir("holder")


workers = [multiprocessing.Process(target=work) for _ in range(3)]
print("set up", flush=True)
time.sleep(1)
for worker in workers:
    worker.start()
for worker in workers:
    worker.join()
assert not any(worker.exitcode for worker in workers), "two processes have held the lock"
