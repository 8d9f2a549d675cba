"""Syncs only the page with its counter, and not those with its values, unless it is `fixed`."""

import mmap
import os
import sys

from base import serve

START = 4 << 20
file = os.open("data", os.O_RDWR | os.O_CREAT)
os.ftruncate(file, START + 65536)
os.sync()
data = mmap.mmap(file, 0)


def add(value):
    count = int.from_bytes(data[:4])
    data[START + 7 * count : START + 7 * count + 7] = f"{value} ".encode()
    data[:4] = (count + 1).to_bytes(4)
    data.flush(0, len(data) if "fixed" in sys.argv else 4096)


serve(add=add, read=lambda: data[START:].replace(b"\0", b"").decode().split())
