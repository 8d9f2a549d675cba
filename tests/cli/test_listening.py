"""No command listens beyond the address that the user has given, by the kernel's table of sockets.

Each case runs in a network namespace of its own. It has loopback and two further addresses, and no way out.
"""

import json
import subprocess
import sys

import pytest

from demi.export.native.namespaces import isolated, tool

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


def list_listeners(folder, *commands):
    ip = tool("ip")
    set_up = (
        f"{ip} link set lo up && {ip} address add {NEAR} dev lo && {ip} address add {OTHER} dev lo"
    )
    observer = [sys.executable, "-c", OBSERVER, json.dumps(commands)]
    done = subprocess.run(
        isolated(["sh", "-c", f'{set_up} && exec "$@"', "sh", *observer]),
        cwd=folder,
        capture_output=True,
        text=True,
        timeout=300,
        check=False,
    )
    assert done.returncode == 0, done.stderr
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
