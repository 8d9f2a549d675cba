"""A program with every kind of kernel state that a checkpoint has to keep. It obeys its input lines."""

import contextlib
import ctypes
import fcntl
import mmap
import os
import queue
import shutil
import signal
import socket
import sys
import threading
import time


def can_lock(take):
    """Tell whether another process gets a lock."""
    child = os.fork()
    if not child:
        try:
            take()
        except OSError:
            os._exit(1)
        os._exit(0)
    return not os.waitpid(child, 0)[1]


def serve_requests():
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR2])
    while True:
        requests.get()
        answers.put((threading.get_native_id(), signal.pthread_sigmask(signal.SIG_BLOCK, [])))


def start_child():
    reader, writer = os.pipe()
    child = os.fork()
    if not child:
        os.close(writer)
        while os.read(reader, 1):
            shared[0] += 1
            os.write(log, b"child\n")
        os._exit(7)
    return child, writer


os.makedirs("data", exist_ok=True)
signal.signal(signal.SIGCHLD, lambda *_: print("SIGCHLD"))
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])
shared = mmap.mmap(-1, 1 << 24)
log = os.open("log", os.O_CREAT | os.O_WRONLY | os.O_APPEND)
child, to_child = start_child()
data = os.open("data/file", os.O_CREAT | os.O_RDWR)
os.ftruncate(data, 4096)
mapped_file = os.open("data/mapped", os.O_CREAT | os.O_RDWR)
os.ftruncate(mapped_file, 4096)
mapped = mmap.mmap(mapped_file, 4096)
lock = os.open("lock", os.O_CREAT | os.O_RDWR)
fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
fcntl.lockf(data, fcntl.LOCK_EX, 10, 5)
nameless = ctypes.CDLL(None).memfd_create(b"nameless", 1)  # MFD_CLOEXEC
unforked = mmap.mmap(-1, 4096, flags=mmap.MAP_PRIVATE)
unforked.madvise(mmap.MADV_DONTFORK)
listener = socket.socket(socket.AF_UNIX)
with contextlib.suppress(OSError):
    os.unlink("data/socket")
listener.bind("data/socket")
listener.listen(100)
requests, answers = queue.Queue(), queue.Queue()
threading.Thread(target=serve_requests, daemon=True).start()


def write():
    os.write(data, os.urandom(2))
    os.write(nameless, b"x")
    for memory in (mapped, unforked):
        memory[0] += 1
    shared[shared[0] * 8192 + 4096] += 1
    with open(f"data/{time.time_ns()}", "w") as file:
        file.write("new")
    os.write(to_child, b"x")


def sync():
    os.fsync(data)


def signal_itself():
    os.kill(os.getpid(), signal.SIGUSR1)


def delete():
    shutil.rmtree("data")


def end_child():
    os.close(to_child)
    print(os.waitpid(child, 0))


def show():
    requests.put(None)
    print(answers.get(), signal.sigpending(), os.urandom(4), time.time())
    print(os.lseek(data, 0, os.SEEK_CUR), os.pread(data, 8, 0), os.pread(nameless, 9, 0))
    print(mapped[0], unforked[0], shared[0], sum(shared[4096:81920:8192]), os.stat("log").st_size)
    print(can_lock(lambda: fcntl.flock(os.open("lock", os.O_RDWR), fcntl.LOCK_EX | fcntl.LOCK_NB)))
    print(can_lock(lambda: fcntl.lockf(data, fcntl.LOCK_EX | fcntl.LOCK_NB, 1, 7)))
    for entry in os.scandir("data"):
        status = entry.stat()
        print(entry.name, status.st_ino, status.st_size, status.st_nlink, status.st_mode)
    with open("data/mapped", "rb") as file:
        print(file.read(1), socket.socket(socket.AF_UNIX).connect_ex("data/socket"))


for line in sys.stdin:
    try:
        globals()[line.strip()]()
    except OSError as error:
        print(line.strip(), error)
