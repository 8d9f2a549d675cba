"""Seeded random calls on TCP sockets of one machine, and what they give: the same on Linux and under demi.

python socket_calls.py FIRST LAST PAUSE: a line for each seed.
"""

import errno
import random
import select
import socket
import struct
import sys
import time

OUT = []
BITS = select.POLLIN | select.POLLOUT | select.POLLERR | select.POLLHUP
ABRUPT = struct.pack("ii", 1, 0)
CALLS = [
    "make",
    "connect",
    "connect",
    "accept",
    "accept",
    "send",
    "send",
    "send",
    "recv",
    "recv",
    "recv",
    "peek",
    "shut",
    "shut",
    "close",
    "error",
    "peer",
    "abrupt",
    "refused",
]


class Calls:
    """Sockets that were made, and a listener to which others connect."""

    def __init__(self, seed):
        self.draw = random.Random(seed)
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.listener.setblocking(False)
        self.port = self.listener.getsockname()[1]
        with socket.create_server(("127.0.0.1", 0)) as free:
            self.nobody = free.getsockname()[1]
        self.made = []

    def one(self, word):
        draw, made = self.draw, self.made
        number = draw.randrange(1, 5)
        if word == "make":
            made.append(socket.socket())
            made[-1].setblocking(False)
            return "made"
        if word == "accept":
            made.append(self.listener.accept()[0])
            made[-1].setblocking(False)
            return "made"
        if not made:
            return None
        at = draw.randrange(len(made)) if len(made) > 1 else 0
        one = made[at]
        if word == "connect":
            return errno.errorcode.get(one.connect_ex(("127.0.0.1", self.port)), 0)
        if word == "refused":
            return errno.errorcode.get(one.connect_ex(("127.0.0.1", self.nobody)), 0)
        if word == "send":
            return one.send(b"abcde"[:number])
        if word == "recv":
            return one.recv(number)
        if word == "peek":
            return one.recv(number, socket.MSG_PEEK)
        if word == "shut":
            return one.shutdown(number % 3)
        if word == "error":
            return errno.errorcode.get(one.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR), 0)
        if word == "peer":
            return one.getpeername()[0]
        if word == "abrupt":
            return one.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, ABRUPT)
        del made[at]
        return one.close()

    def bits(self):
        """What poll says of each."""
        asked = select.poll()
        for one in self.made:
            asked.register(one, BITS)
        found = dict(asked.poll(0))
        return "".join(f" {found.get(one.fileno(), 0)}" for one in self.made)


def calls_of(seed, pause):
    """What the calls of a seed give, one after the other."""
    calls, said = Calls(seed), []
    begin = ["make", "connect", "accept", "connect"][
        : seed % 5
    ]  # few runs would get so far by chance
    for word in [*begin, *calls.draw.choices(CALLS, k=16)]:
        try:
            answer = calls.one(word)
        except OSError as error:
            answer = errno.errorcode.get(error.errno, type(error).__name__)
        if pause:
            time.sleep(pause)
        said.append(f"{word} {answer}:{calls.bits()}")
    for one in (*calls.made, calls.listener):
        one.close()
    return said


def main(first=0, last=200, pause=0.0):
    for seed in range(first, last):
        OUT.append("|".join(calls_of(seed, pause)))


if __name__ == "__main__":
    main(int(sys.argv[1]), int(sys.argv[2]), float(sys.argv[3]))
    print(*OUT, sep="\n")
