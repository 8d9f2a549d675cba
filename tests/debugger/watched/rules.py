"""Has names that hide others, and changes a list through an alias."""

import sys
import threading
from collections import OrderedDict


class Store:
    def __init__(self):
        self.log = []
        self.recent = OrderedDict(a=1, b=2, c=3)

    def tick(self):
        print("entries", len(self.log))  # start
        asked.release()
        answered.acquire()
        self.log.append("own")
        append(self.log, "alias")
        self.log.append(shout("own"))


def append(entries, text):
    entries.append(text)


def shout(text):
    return text.upper()


def intrude(entries):
    asked.acquire()
    entries.append("stray")
    answered.release()


def outer(hidden):
    def inner():
        print("inner")  # closure
        later = 2
        return later

    return inner() + hidden


def sum(values):
    return -1


later = hidden = 1
asked = threading.Lock()
answered = threading.Lock()
asked.acquire()
answered.acquire()
store = Store()
store.recent.move_to_end("a")
threading.Thread(target=intrude, args=[store.log]).start()
table = [0] * 400
for _ in sys.stdin:
    for version in range(3):
        table[200] = version + 1  # loop
    outer(2)
    store.tick()
