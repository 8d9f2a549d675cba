"""Uses Linux's native asynchronous I/O, and prints every result, which must be the same under demi."""

import ctypes
import os
import struct
import threading
import time

libc, context = ctypes.CDLL(None, use_errno=True), ctypes.c_ulong()
SETUP, DESTROY, GET_EVENTS, SUBMIT = 206, 207, 208, 209
READ, WRITE, SYNC, UNKNOWN = 0, 1, 2, 99


def call(*arguments):
    result = libc.syscall(*[ctypes.c_long(one) if type(one) is int else one for one in arguments])
    return result if result >= 0 else -ctypes.get_errno()


def request(tag, operation, fd, buffer=None, offset=0, flags=0):
    address, size = (ctypes.addressof(buffer), len(buffer)) if buffer else (0, 0)
    fields = tag, flags, operation, fd, address, size, offset, 1, counter
    return ctypes.create_string_buffer(struct.pack("<Q4xIH2xIQQq8xII", *fields))


def submit(*requests):
    addresses = struct.pack(f"{len(requests)}Q", *map(ctypes.addressof, requests))
    return call(SUBMIT, context, len(requests), addresses)


def events(least, nanoseconds=None):
    found = ctypes.create_string_buffer(32 * 8)
    timeout = None if nanoseconds is None else struct.pack("qq", 0, nanoseconds)
    count = call(GET_EVENTS, context, least, 8, found, timeout)
    return sorted(struct.iter_unpack("<Q8xq8x", found.raw[: 32 * count])) if count >= 0 else count


print(call(SETUP, 0, ctypes.byref(context)), call(SETUP, 8, ctypes.byref(context)))
file, counter = os.open("log", os.O_CREAT | os.O_RDWR), os.eventfd(0)
entry, read = ctypes.create_string_buffer(b"entry", 5), ctypes.create_string_buffer(20)
print(events(1, 0), events(1, 20_000_000), events(9))
print(submit(request(1, WRITE, file, entry, flags=2), request(2, UNKNOWN, file)), events(1))
print(submit(request(3, UNKNOWN, file)), submit(request(4, READ, 99, read)))
waiter = threading.Thread(target=lambda: print(events(2)))
waiter.start()
for later in (request(5, READ, file, read, offset=1), request(6, SYNC, file)):
    time.sleep(0.02)
    submit(later)
waiter.join()
print(read.value, os.eventfd_read(counter))
print(submit(request(7, WRITE, file, entry, offset=5)), events(1))
print(call(DESTROY, context), call(DESTROY, context), events(0))
