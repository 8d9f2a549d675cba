"""Print what random calls of setsockopt, getsockopt and bind give: `socket_options.py SEEDS`."""

import socket
import sys
from random import Random

KINDS = [
    (family, kind)
    for family in (socket.AF_INET, socket.AF_INET6, socket.AF_UNIX)
    for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM)
]
SWITCHES = [
    *((socket.SOL_SOCKET, name) for name in ("SO_REUSEADDR", "SO_KEEPALIVE", "SO_BROADCAST")),
    *((socket.IPPROTO_TCP, name) for name in ("TCP_NODELAY", "TCP_CORK")),
    *[(socket.IPPROTO_IPV6, "IPV6_V6ONLY")] * 3,
]

for seed in range(int(sys.argv[1])):
    random = Random(seed)
    with socket.socket(*random.choice(KINDS)) as sock:
        for _ in range(8):
            call, (level, name) = random.choice("sssggb"), random.choice(SWITCHES)
            value = random.choice([0, 1, 7, b"\1"])
            try:
                if call == "s":
                    result = sock.setsockopt(level, getattr(socket, name), value)
                elif call == "g":
                    result = sock.getsockopt(level, getattr(socket, name))
                elif sock.family != socket.AF_UNIX:
                    result = sock.bind(("", 0))
                else:
                    continue
            except OSError as error:
                result = error.strerror
            print(seed, sock.family.name, sock.type.name, call, name, value, result)
