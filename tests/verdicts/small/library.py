"""A client library for the server of base.py, with switches. As a program, it performs operations.

sticks    fails for good after a lost connection     hangs     blocks for good after one
dies      exits after one                            eager     connects at its start, or exits
caches    reads also what it has ever read           deaf      after a lost connection, only that
nulls     reads None for an empty set, as Go does
"""

import json
import sys
import time

import wire


class Library:
    def __init__(self, host, switches):
        self.host, self.on, self.seen = host, switches.split(), set()
        self.link = wire.connect(host) if "eager" in self.on else None
        self.has_lost = False

    def ask(self, *words):
        if self.has_lost and "sticks" in self.on:
            raise OSError("the client is closed")
        if self.has_lost and "hangs" in self.on:
            time.sleep(1e6)
        try:
            self.link = self.link or wire.connect(self.host)
            return wire.ask(self.link, *words)
        except OSError:
            self.has_lost |= self.link is not None
            self.link = None
            if self.has_lost and "dies" in self.on:
                sys.exit("the handler has failed")
            raise

    def add(self, value):
        self.ask("add", value)

    def read(self):
        if "caches" not in self.on and not self.is_deaf():
            self.seen.clear()
        if not self.is_deaf():
            self.seen.update(map(int, self.ask("read")))
        return None if "nulls" in self.on and not self.seen else sorted(self.seen)

    def dequeue(self):
        return None if self.is_deaf() else next(map(int, self.ask("take")), None)

    def acquire(self, owner):
        return self.ask("acquire", owner) == ["True"]

    def release(self, owner):
        self.ask("release", owner)

    def is_deaf(self):
        return self.has_lost and "deaf" in self.on

    enqueue = add


if __name__ == "__main__":
    library = Library(sys.argv[1], " ".join(sys.argv[2:]))
    for request in map(json.loads, sys.stdin):
        arguments = [request[name] for name in ("value", "owner") if name in request]
        try:
            answer = {"ok": getattr(library, request["f"])(*arguments)}
        except (OSError, wire.Refused) as error:
            answer = {"info": repr(error)}
        print(json.dumps(answer), flush=True)
