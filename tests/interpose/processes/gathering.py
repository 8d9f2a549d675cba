"""Answers each message with `writev`, between lines of output and calls on files; or sends the messages.

Calls go through `syscall`, since the C library's `write` may have no padding nearby that can be patched.
"""

import ctypes
import os
import socket
import struct
import sys
import time


def say(text):
    ctypes.CDLL(None).syscall(1, 2, text, len(text))


def writev(parts):
    addresses = [ctypes.cast(part, ctypes.c_void_p).value for part in parts]
    vector = b"".join(map(struct.Struct("QQ").pack, addresses, map(len, parts), strict=False))
    return ctypes.CDLL(None).syscall(20, peer.fileno(), vector, len(parts))


if len(sys.argv) > 1:
    time.sleep(0.1)
    peer = socket.create_connection((sys.argv[1], 700))
    for number in range(80):
        peer.send(b"%d" % number)
        os.write(1, peer.recv(9000)[-30:] + b"\n")
    sys.exit()
peer = socket.create_server(("", 700)).accept()[0]
files = [os.open(name, os.O_RDWR | os.O_CREAT) for name in "ab"]
while message := peer.recv(100):
    number = int(message)
    for file in files:
        os.write(file, message)
        os.lseek(file, 0, os.SEEK_SET)
    say(b"got ")
    say(os.read(files[0], 9) + b"\n")
    os.lseek(files[0], 0, os.SEEK_SET)
    if number == 60:  # The output becomes a file, and must no longer be buffered.
        os.dup2(files[1], 2)
    parts = [b"", b"<", b"x" * (3000 if number % 9 == 0 else number), *[message] * (number % 20)]
    assert writev(parts) == sum(map(len, parts))
    assert writev([b""]) == 0
