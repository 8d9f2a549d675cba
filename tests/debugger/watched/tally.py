"""Adds the numbers that it reads, each in a thread of its own."""

import collections
import random
import sys
import threading
import time


class Tally:
    def __init__(self):
        self.__total = 0
        self.seen = collections.defaultdict(int)

    def add(self, amount):
        ticket = random.randrange(10**6)
        if amount > 5:
            amount *= 10
        self.__total += amount
        print(ticket, time.monotonic_ns(), len(self.seen), flush=True)


tallies = Tally(), Tally()
for line in sys.stdin:
    threading.Thread(target=tallies[int(line) % 2].add, args=(int(line),)).start()
