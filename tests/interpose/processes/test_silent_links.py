"""Small socket programs fare alike under demi's silent partitions and under real ones in namespaces."""

import subprocess
import sys
from pathlib import Path

import pytest
from needs import require

import demi
from demi.export.native.namespaces import isolated

pytestmark = [pytest.mark.slow, pytest.mark.needs("ptrace")]
PROGRAM = str(Path(__file__).with_name("silent_link.py"))
TABLE = {
    ("data waits", "client"): "late after",
    ("user timeout", "client"): "ETIMEDOUT during",
    ("idle user timeout", "client"): "up after",
    ("keepalive", "client"): "ETIMEDOUT during",
    ("keepalive with user timeout", "client"): "ETIMEDOUT during",
    ("inherited keepalive", "server"): "ETIMEDOUT during",
    ("half-open, writing", "server"): "ETIMEDOUT during",
    ("half-open, writing", "client"): "ECONNRESET after",
    ("half-open, closing", "server"): "ETIMEDOUT during",
    ("half-open, closing", "client"): "ECONNRESET after",
    ("half-open, listening", "server"): "ETIMEDOUT during",
    ("half-open, listening", "client"): "nothing after",
    ("half-open, probing", "server"): "ETIMEDOUT during",
    ("half-open, probing", "client"): "ECONNRESET after",
    ("connect waits", "client"): "ok after",
    ("connect with user timeout", "client"): "ETIMEDOUT during",
}
CUTS = {
    "client>server server>client": demi.cut("client", "server", silent=True),
    "client>server": demi.cut("client", "server", one_way=True),
    "server>client": demi.cut("server", "client", one_way=True),
}


def outcomes(lines):
    rows = (line.split("|") for line in lines if "|" in line)
    return {(name, role): (outcome, float(seconds)) for name, role, outcome, seconds in rows}


def printed_by(nodes, prefix):
    """Return the lines that some programs print in one run with these events."""
    lines = []
    target = demi.processes("silent", nodes, strategy="episodes", prefix=prefix, steps=2000)
    for name in nodes:
        target.input(name, weight=0, word=["cut"])(named(f"tell_{name}"))

    @target.invariant
    def collects(view):
        lines[:] = [line for name in nodes for line in view.printed(name)]

    demi.fuzz(target, seed=1, runs=1, minimize=False, workers=1)
    return lines


def named(name):
    def tell(word):
        return word

    tell.__name__ = name
    return tell


def tell_both(word):
    return [demi.input(node, f"tell_{node}", {"word": word}) for node in ("server", "client")]


@pytest.mark.parametrize("ways", CUTS)
def test_the_table_holds_under_demi(ways):
    python = [sys.executable, "-S", PROGRAM]
    prefix = [
        *(demi.Wait(seconds=0.5), CUTS[ways], *tell_both("cut"), demi.Wait(seconds=6)),
        *(*tell_both("healed"), demi.heal("client", "server"), demi.Wait(seconds=6)),
    ]
    nodes = {"server": [*python, "server"], "client": [*python, "client", "{server}"]}
    found = outcomes(printed_by(nodes, prefix))
    assert {key: outcome for key, (outcome, _) in found.items()} == TABLE
    # The connections had been idle for half a second when the link was cut.
    seconds = {"user timeout": 2, "keepalive": 2.5, "keepalive with user timeout": 2.5}
    assert {name: found[name, "client"][1] for name in seconds} == pytest.approx(seconds, abs=0.3)


@pytest.mark.parametrize("ways", CUTS)
def test_the_table_holds_on_the_real_kernel(ways):
    require("namespaces")
    during = sum(outcome.endswith("during") for outcome in TABLE.values())
    command = isolated([sys.executable, PROGRAM, "native", ways, str(during), str(len(TABLE))])
    done = subprocess.run(command, capture_output=True, text=True, timeout=300, check=True)
    found = outcomes(done.stdout.splitlines())
    assert {key: outcome for key, (outcome, _) in found.items()} == TABLE


LISTENER = "import socket, time; s = socket.create_server(('', 7000)); time.sleep(9999)"
PATIENT = """
import socket, sys, time
link = socket.create_connection((sys.argv[1], 7000))
sys.stdin.readline()
began = time.monotonic()
try:
    {action}
except OSError as error:
    print(error.errno, round(time.monotonic() - began), flush=True)
time.sleep(9999)
"""


@pytest.mark.parametrize(
    ("action", "seconds"),
    [
        ("socket.create_connection((sys.argv[1], 7000))", 127),
        ("link.send(b'x'); link.recv(1)", 925),
    ],
)
def test_without_options_the_limits_of_retransmission_end_the_wait(action, seconds):
    python = [sys.executable, "-S", "-c"]
    nodes = {
        "server": [*python, LISTENER],
        "client": [*python, PATIENT.format(action=action), "{server}"],
    }
    prefix = [demi.Wait(steps=2), demi.cut("client", "server", silent=True), tell_both("cut")[1]]
    assert printed_by(nodes, [*prefix, demi.Wait(steps=1)]) == [f"110 {seconds}"]
