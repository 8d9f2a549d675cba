"""A mistake in a cluster's target is never blamed on its servers."""

import pytest
from starter import run_python

pytestmark = [pytest.mark.slow, pytest.mark.needs("ptrace")]

STORE = """
import socket

log = open("log", "a+", buffering=1)
listener = socket.create_server(("", 7070))
while True:
    try:
        with listener.accept()[0] as client, client.makefile() as lines:
            print(lines.readline().strip(), file=log)
            log.seek(0)
            client.sendall(f"ok {' '.join(log.read().split())}\\n".encode())
    except ConnectionError:
        pass
"""
HELPER = """
import socket

import demi

def ask(host, request):
    with socket.create_connection((host, 7070)) as connection:
        connection.sendall(f"{request}\\n".encode())
        response = connection.makefile().readline()
    if not response.endswith("\\n"):
        raise RuntimeError("no response")
    return response.split()[1:]

def make(upgrade, fault):
    server = demi.Server("python3 -S store.py", upgrade=upgrade)
    return demi.replicated(
        "store",
        {"n1": server},
        add=lambda host, value: ask(host, value),
        read=lambda host: ask(host, ""),
        faults=[fault],
        recovery=6,
    )
"""


def search(demi, upgrade, fault="upgrade"):
    demi.write("store.py", STORE)
    demi.write("helper.py", HELPER)
    demi.write("target.py", f"from helper import make\ntarget = make({upgrade!r}, {fault!r})\n")
    return demi("fuzz", "target.py", "--seed", 1, "-n", 2, "-j", 1, "--no-minimize")


def test_lambdas_work_in_a_helper_that_builds_the_target(demi):
    assert search(demi, "", "crash").code == 0


def test_a_lambda_that_no_import_reaches_is_named(demi):
    demi.write("store.py", STORE)
    demi.write("helper.py", HELPER)
    demi.write(
        "test_store.py",
        'import demi, helper\ndef test_it(): demi.fuzz(helper.make("", "crash"), runs=1)\n',
    )
    assert "add has no name" in run_python(["-m", "pytest", "-q"], demi.folder).stdout


@pytest.mark.parametrize(
    ("upgrade", "quote"),
    [
        ("python3 -S store_v2.py", "there is no file store_v2.py"),
        ("python3 -S -m store_v2", "No module named store_v2"),
        ("sh -c 'exec python3 -S store_v2.py'", "can't open file"),
    ],
)
def test_an_upgrade_that_is_missing_is_a_mistake(demi, upgrade, quote):
    done = search(demi, upgrade)
    assert done.code == 2 and quote in " ".join(done.text.split())


@pytest.mark.parametrize(("source", "code"), [(STORE, 0), ("raise KeyError('old format')", 1)])
def test_an_upgrade_that_exists_is_judged(demi, source, code):
    demi.write("store_v2.py", source)
    assert search(demi, "python3 -S store_v2.py").code == code
