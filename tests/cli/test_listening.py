"""No command listens beyond the address that the user has given, by the kernel's table of sockets.

Each case runs in a network namespace of its own. It has loopback and two further addresses, and no way out.
"""

import json
import shlex
import shutil
import subprocess
import sys
from ipaddress import ip_address

import pytest

from demi import TargetError, fuzz
from demi.export.native.namespaces import isolated, tool

from .conftest import ROOT

pytestmark = [pytest.mark.slow, pytest.mark.needs("namespaces")]

LOOPBACK = "127.0.0.1"
NEAR = "10.1.0.1"
OTHER = "10.2.0.1"

# Starts each command, waits until its processes have that many listeners, and prints their addresses.
OBSERVER = """
import json, subprocess, sys, time
import psutil

for words, count in json.loads(sys.argv[1]):
    started = psutil.Popen([sys.executable, "-m", *words], stdout=sys.stderr)
    listeners = []
    while len(listeners) < count:
        assert started.poll() is None, f"{words} has ended"
        time.sleep(0.1)
        pids = {started.pid, *(child.pid for child in started.children(recursive=True))}
        sockets = psutil.net_connections("inet")
        listeners = [s.laddr.ip for s in sockets if s.pid in pids and s.status in ("LISTEN", "NONE")]
    print(json.dumps(sorted(set(listeners))), flush=True)
"""


# Runs one command, and prints its exit code and every address at which anything has listened meanwhile.
# A command that would wait for a client is interrupted once it has so many listeners.
SAMPLER = """
import json, signal, subprocess, sys, time
import psutil

words, enough = json.loads(sys.argv[1])
started = subprocess.Popen([sys.executable, "-m", *words], stdin=subprocess.DEVNULL, stdout=sys.stderr)
seen = set()
while started.poll() is None:
    sockets = psutil.net_connections("inet")
    seen.update(s.laddr for s in sockets if s.status == "LISTEN" or (s.status == "NONE" and not s.raddr))
    if 0 < enough <= len(seen):
        started.kill()
    time.sleep(0.05)
print(json.dumps([started.returncode, sorted({address.ip for address in seen})]))
"""


def list_listeners(folder, *commands):
    return observe(folder, [sys.executable, "-c", OBSERVER, json.dumps(commands)])


def sample_listeners(folder, *words, enough=0):
    """Return the exit code of a command, and the networks in which it or its children have listened."""
    # Database servers refuse root, which is the only user that may set up the network.
    as_user = [tool("unshare"), "--user", "--map-user=1000", "--map-group=1000"]
    sampler = [*as_user, sys.executable, "-c", SAMPLER, json.dumps([["demi", *words], enough])]
    ((code, addresses),) = observe(folder, sampler)
    return code, {LOOPBACK if ip_address(one).is_loopback else one for one in addresses}


def observe(folder, observer):
    ip = tool("ip")
    set_up = (
        f"{ip} link set lo up && {ip} address add {NEAR} dev lo && {ip} address add {OTHER} dev lo"
    )
    done = subprocess.run(
        isolated(["sh", "-c", f'{set_up} && exec "$@"', "sh", *observer]),
        cwd=folder,
        capture_output=True,
        text=True,
        timeout=300,
        check=False,
    )
    print(done.stderr)
    assert done.returncode == 0
    return [json.loads(line) for line in done.stdout.splitlines()]


def test_a_local_cluster_and_its_further_workers_listen_only_on_loopback(tmp_path):
    start = ["demi", "cluster", "start", "-j", "1"], 5
    worker = ["demi", "cluster", "worker", "tcp://127.0.0.1:8786", "-j", "1"], 3
    assert list_listeners(tmp_path, start, worker) == [[LOOPBACK], [LOOPBACK]]


def test_a_worker_listens_only_on_the_address_that_leads_to_its_scheduler(tmp_path):
    options = "--host", NEAR, "--dashboard-address", f"{LOOPBACK}:0"
    scheduler = ["distributed.cli.dask_scheduler", *options], 2
    worker = ["demi", "cluster", "worker", f"tcp://{NEAR}:8786", "-j", "1"], 3
    assert list_listeners(tmp_path, scheduler, worker)[1] == [NEAR, LOOPBACK]


def test_the_dashboard_listens_only_where_it_is_told_to(tmp_path):
    plain = ["demi", "serve"], 1
    shared = ["demi", "serve", "--host", NEAR, "--port", "8421"], 1
    assert list_listeners(tmp_path, plain, shared) == [[LOOPBACK], [NEAR]]


@pytest.fixture
def examples(tmp_path):
    return shutil.copytree(ROOT / "examples", tmp_path / "examples")


def case(name, line, code, listeners, *needs):
    marks = [pytest.mark.needs(*needs)] if needs else []
    return pytest.param(shlex.split(line), code, listeners, id=name, marks=marks)


NONE = set()
LOCAL = {LOOPBACK}
SHORT = "--seed 1 -n 1 -j 1 --no-minimize"
SDN = "run sdn --topology single:2 --count 2 --seed 1"
WALLET = "-- node node_wallet/check.js"
NOTHING_RACED = "-- python3 -c 'import time; time.sleep(1)'"


@pytest.mark.parametrize(
    ("words", "code", "listeners"),
    [
        case("mcp", "mcp", 0, NONE),
        case("processes", f"fuzz doctors.py {SHORT}", None, NONE, "ptrace", "postgres"),
        case("application", f"fuzz seats_postgres_app.py:app {SHORT}", None, NONE, "postgres"),
        case("test", "test -n 2 -j 1 --with redis -- pytest test_poller.py", None, NONE, "redis"),
        case("controller", SDN, 0, NONE),
        case("os-ken", f"{SDN} --controller black-box", 0, LOCAL),
        case("faucet", f"{SDN} --controller black-box --app faucet", 0, LOCAL),
        case("python races", "races -- pytest test_seats_app.py", 1, NONE),
        case("races", f"races {WALLET}", 1, LOCAL, "node", "postgres"),
        case(
            "stores",
            f"races --with mysql --with redis {NOTHING_RACED}",
            5,
            LOCAL,
            "mariadb",
            "redis",
        ),
    ],
)
def test_a_search_listens_on_loopback_or_not_at_all(examples, words, code, listeners):
    """A `code` of None stands for any verdict."""
    exit_code, seen = sample_listeners(examples, *words)
    assert seen == listeners and exit_code in ((0, 1, 5) if code is None else (code,))


@pytest.mark.needs("postgres")
def test_the_proxy_for_a_browser_and_its_database_listen_on_loopback(tmp_path):
    words = "races --server localhost:3000 --with postgres:5433 --port 3001 --allow-escape socket"
    assert sample_listeners(tmp_path, *words.split(), enough=3)[1] == LOCAL


EXITS = """
import demi

target = demi.processes("exits", {{"a": "{command}"}})

@target.input("a")
def go():
    return "go"
"""


def test_the_debuggers_listen_on_loopback_or_not_at_all(demi, recorded):
    trace = str(recorded), "--target", "toy.py"
    assert sample_listeners(demi.folder, "debug", *trace, "--listen", "5678", enough=1)[1] == LOCAL
    assert sample_listeners(demi.folder, "debug", *trace, "--do", "where")[1] == NONE


@pytest.mark.needs("ptrace")
def test_watching_a_servers_line_opens_no_port(tmp_path):
    (tmp_path / "server.py").write_text("line = input()\nraise KeyError(line)\n")
    (tmp_path / "exits.py").write_text(EXITS.format(command="python3 -S server.py"))
    assert sample_listeners(tmp_path, "fuzz", "exits.py", *SHORT.split()) == (1, NONE)
    assert sample_listeners(tmp_path, "watch", "1", "--line", "server.py:2", "line") == (0, NONE)


@pytest.mark.needs("ptrace", "gdb")
def test_gdb_opens_no_port(tmp_path):
    (tmp_path / "exits.py").write_text(EXITS.format(command="sh -c 'read line; exit 1'"))
    assert sample_listeners(tmp_path, "fuzz", "exits.py", *SHORT.split()) == (1, NONE)
    assert sample_listeners(tmp_path, "debug", "1", "--do", "bt") == (0, NONE)


BLACK_BOX = """
import demi

target = demi.processes("box", {{"r": {server}, "c": None}}, black_box=True, items=(1, 2))

@target.input("c")
def ping():
    return "redis-cli -h {{r}} ping"
"""


@pytest.mark.needs("redis")
@pytest.mark.parametrize(
    ("server", "code", "listeners"),
    [
        ('"redis-server --bind {r} --protected-mode no"', 0, LOCAL),
        ('demi.server("redis", "--bind", "{r}")', 0, LOCAL),
        ('demi.server("redis")', 2, NONE),
    ],
    ids=["own", "ready-made at its address", "ready-made"],
)
def test_a_black_box_of_demis_own_never_listens_everywhere(tmp_path, server, code, listeners):
    (tmp_path / "box.py").write_text(BLACK_BOX.format(server=server))
    exit_code, seen = sample_listeners(
        tmp_path, "run", "box.py", "--invariant", "crash", "--seed", "1"
    )
    assert (exit_code, seen) == (code, listeners)


@pytest.mark.needs("redis")
def test_a_built_in_target_opens_no_port_where_processes_cannot_be_intercepted(monkeypatch):
    monkeypatch.setattr("demi.authoring.programs.missing", lambda: ("ptrace is forbidden", ""))
    with pytest.raises(TargetError, match="would listen on all addresses"):
        fuzz("redis", runs=1)
