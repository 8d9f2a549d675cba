"""The defect: two threads take two locks in opposite orders."""

import threading

log_lock, index_lock = threading.Lock(), threading.Lock()


def compact():
    index_lock.acquire()
    log_lock.acquire()
    log_lock.release()
    index_lock.release()


thread = threading.Thread(target=compact)
thread.start()
with log_lock, index_lock:
    pass
thread.join()
