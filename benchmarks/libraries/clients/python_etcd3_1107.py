"""Lock.acquire misses the release of the lock, and waits until its timeout."""

import threading
import time

import etcd3

first, second = (etcd3.client().lock("it", ttl=600) for _ in range(2))
assert first.acquire()
print("set up", flush=True)
threading.Timer(0.01, first.release).start()
began = time.monotonic()
second.acquire(timeout=400)
assert time.monotonic() - began < 390, "acquire has missed the release"
