"""waits.py RUNS EDGES: random calls on pipes and socket pairs, and what poll, select and epoll say."""

import os
import random
import select
import socket
import sys

CALLS = 25


def run(seed, edges):
    """What the calls of a seed give.  edges: with EPOLLET."""
    draw, said, ends, closed = random.Random(seed), [], [], set()
    for _ in range(2):
        ends += os.pipe() if draw.random() < 0.5 else [one.detach() for one in socket.socketpair()]
    for one in ends:
        os.set_blocking(one, False)
    epoll = select.epoll()

    def live():
        return [one for one in ends if one not in closed]

    def close():
        closed.add(fd := draw.choice(live()))
        os.close(fd)

    def wanted():
        how = draw.choice((0, 0, select.EPOLLET * edges, select.EPOLLONESHOT))
        return draw.choice(live()), draw.choice((0, 1, 4, 5)) | how

    def named(found):
        return sorted((ends.index(one), bits) for one, bits in found)

    def poll():
        asked = select.poll()
        for one in live():
            asked.register(one, 5)
        return named(asked.poll(0))

    does = {
        "write": lambda: os.write(draw.choice(live()), b"xyz"),
        "read": lambda: os.read(draw.choice(live()), draw.choice((1, 9))),
        "add": lambda: epoll.register(*wanted()),
        "modify": lambda: epoll.modify(*wanted()),
        "remove": lambda: epoll.unregister(draw.choice(live())),
        "epoll": lambda: named(epoll.poll(0)),
        "select": lambda: [[*map(ends.index, one)] for one in select.select(*[live()] * 3, 0)],
        "poll": poll,
        "close": close,
    }
    for what in draw.choices([*does, "write", "add", "epoll"], k=CALLS):
        try:
            said.append((what, does[what]()))
        except OSError as error:
            said.append((what, error.errno))
        except IndexError:  # all are closed
            break
    epoll.close()
    for one in live():
        os.close(one)
    return str(said)


def idle():
    """The main function of a node that is asked for runs."""


if __name__ == "__main__":
    for number in range(int(sys.argv[1])):
        print(run(number, int(sys.argv[2])))
