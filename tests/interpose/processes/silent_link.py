"""Small socket programs, one to a port, that meet the same partition. Each prints how it has fared.

    silent_link.py server | silent_link.py client ADDRESS | silent_link.py native WAYS DURING TOTAL

A node learns from the lines `cut` and `healed` on its standard input when to act.
"""

import errno
import os
import socket
import sys
import threading
import time

is_cut, is_healed, cut_at = threading.Event(), threading.Event(), [0.0]


def await_repair():
    is_healed.wait()
    time.sleep(
        1
    )  # The line comes before the repair, so that no outcome of that seems to come earlier.


def keepalive(link, user_timeout=0):
    link.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for option in socket.TCP_KEEPIDLE, socket.TCP_KEEPINTVL:
        link.setsockopt(socket.IPPROTO_TCP, option, 1)
    link.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPCNT, 100 if user_timeout else 2)
    limit(link, user_timeout)


def limit(link, seconds):
    link.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, seconds * 1000)


def listens(link):
    return link.recv(9)


def sends(link):
    link.sendall(b"late")
    return link.recv(9)


def echoes(link):
    data = link.recv(9)
    await_repair()
    link.sendall(data)


def gives_up(link):
    limit(link, 2)
    return sends(link)


def drains(link):
    """Read what a one-way cut may let through, and then ask a peer that has given up."""
    await_repair()
    link.sendall(b"there?")
    while link.recv(9):
        pass


def finishes(link):
    await_repair()
    link.shutdown(socket.SHUT_WR)
    while link.recv(9):
        pass


def waits_in_vain(link):
    await_repair()
    link.settimeout(3)
    while link.recv(9):
        pass


def probes_later(link):
    await_repair()
    keepalive(link)
    while link.recv(9):
        pass


def greets(link):
    await_repair()
    link.sendall(b"up")


def idles(link):
    threading.Event().wait()


def plain(link):
    pass


CASES = {
    # name: the options of the listener and of the client, and what the server and the client then do
    "data waits": (plain, plain, echoes, sends),
    "user timeout": (plain, plain, idles, gives_up),
    "idle user timeout": (plain, lambda link: limit(link, 1), greets, listens),
    "keepalive": (plain, keepalive, idles, listens),
    "keepalive with user timeout": (plain, lambda link: keepalive(link, 3), idles, listens),
    "inherited keepalive": (keepalive, plain, listens, idles),
    "half-open, writing": (plain, plain, gives_up, drains),
    "half-open, closing": (plain, plain, gives_up, finishes),
    "half-open, listening": (plain, plain, gives_up, waits_in_vain),
    "half-open, probing": (plain, plain, gives_up, probes_later),
    "connect waits": (plain, plain, None, None),
    "connect with user timeout": (plain, lambda link: limit(link, 2), None, None),
}


def report(name, action, link):
    is_cut.wait()
    try:
        result = action(link)
        outcome = result and result.decode()
    except OSError as error:
        outcome = errno.errorcode.get(error.errno, "nothing")
    phase = "after" if is_healed.is_set() else "during"
    if outcome:
        seconds = time.monotonic() - cut_at[0]
        os.write(1, f"{name}|{sys.argv[1]}|{outcome} {phase}|{seconds:.1f}\n".encode())
    threading.Event().wait()  # The socket stays open.


def spawn(function, *arguments):
    threading.Thread(target=function, args=arguments, daemon=True).start()


def run_node(role, address=""):
    for port, (name, (of_listener, of_client, server, client)) in enumerate(CASES.items(), 7000):
        link = socket.socket()
        if role == "server":
            of_listener(link)
            link.bind(("", port))
            link.listen()
            spawn(lambda n=name, a=server or idles, s=link: report(n, a, s.accept()[0]))
            continue
        of_client(link)
        if client:
            link.connect((address, port))
        spawn(report, name, client or (lambda s, p=port: s.connect((address, p)) or b"ok"), link)
    spawn(lambda: [time.sleep(0.25) for _ in iter(int, 1)])  # Virtual time passes in small steps.
    print("ready", flush=True)
    for line in sys.stdin:
        if line == "cut\n":
            cut_at[0] = time.monotonic()
        (is_cut if line == "cut\n" else is_healed).set()


def run_natively(ways, during, total):
    """Heal once the expected number of outcomes is there, so that a slow machine changes nothing."""
    import subprocess

    from demi.export.native.namespaces import Network

    network, nodes = Network({"server": "10.0.0.1", "client": "10.0.0.2"}), []
    lines, output = os.pipe()
    with open(lines) as printed:
        for role in ("server", "client"):
            command = network.on(role, [sys.executable, "-S", __file__, role, "10.0.0.1"])
            nodes.append(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=output, bufsize=0))
            assert printed.readline() == "ready\n"
        pairs = [way.split(">") for way in ways.split()]
        for pair in pairs:
            network.drop(*pair)
        for node in nodes:
            node.stdin.write(b"cut\n")
        for _ in range(int(during)):
            print(printed.readline(), end="", flush=True)
        for node in nodes:
            node.stdin.write(b"healed\n")
        for pair in pairs:
            network.heal(*pair)
        for _ in range(int(total) - int(during)):
            print(printed.readline(), end="", flush=True)


if sys.argv[1] == "native":
    run_natively(*sys.argv[2:])
else:
    run_node(*sys.argv[1:])
