"""A workload that is written by hand has set-up steps, and arguments that choose a server."""

import pytest

import demi

pytestmark = [pytest.mark.needs("ptrace"), pytest.mark.slow]

STORE = """
import json, select, socket, sys

def ask(host, port, request):
    link = socket.create_connection((host, int(port)))
    link.sendall(request.encode())
    return link.recv(99).decode()

if sys.argv[2:]:
    sys.exit(print(ask(*sys.argv[1:])))
for line in sys.stdin if sys.argv[1:] else ():
    print(json.dumps({"ok": json.loads(ask(sys.argv[1], *json.loads(line)))}), flush=True)
ports, value = [socket.create_server(("", port)) for port in (7001, 7002)], b"null"
while True:
    with select.select(ports, [], [])[0][0].accept()[0] as link:
        request = link.recv(99)
        value = value if request == b"?" or int(link.getsockname()[1]) == DEAF else request
        link.sendall(value)
"""
TARGET = """
import demi

STAYS = {stays}
target = demi.processes(
    "routed",
    dict(store="python3 -S store.py", c="python3 -S store.py {{store}}" if STAYS else None),
    prefix=[
        demi.input("c", "create"),
        demi.Wait(),
        demi.input("c", "write", dict(via=7002, value=5)),
        demi.Wait(),
        demi.input("c", "read", dict(via=7001)),
        demi.Wait(),
    ],
    items=(1, 1),
    steps=120,
)

def request(port, text):
    return [port, text] if STAYS else f"python3 -S store.py {{{{store}}}} {{port}} {{text}}"

@target.input("c", weight=0)
def create():
    return request(7001, "null")

@target.input("c", via=[7001, 7002], value=range(1, 9))
def write(via, value):
    return request(via, str(value))

@target.input("c", via=[7001, 7002])
def read(via):
    return request(via, "?")

target.check(demi.Linearizable(demi.Register()))
"""


@pytest.mark.parametrize("stays", [False, True], ids=["commands", "a client that stays"])
@pytest.mark.parametrize(("deaf_port", "found"), [(0, []), (7002, ["Linearizability"])])
def test_only_the_operations_and_their_values_are_judged(stays, deaf_port, found, tmp_path):
    (tmp_path / "store.py").write_text(STORE.replace("DEAF", str(deaf_port)))
    (tmp_path / "routed.py").write_text(TARGET.format(stays=stays))
    hunt = demi.fuzz(str(tmp_path / "routed.py"), seed=1, runs=3, minimize=False)
    assert [one.violation.invariant for one in hunt.violations] == found
