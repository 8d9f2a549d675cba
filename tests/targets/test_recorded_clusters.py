"""The known bug of each real cluster still happens in a recorded run, so no search has to be lucky.

A run repeats only on the release of its server that it was recorded with, which is that of Debian 12.
The searches themselves are in the soak. `demi fuzz TARGET --no-minimize` records another run.
"""

import subprocess
from pathlib import Path

import pytest

import demi

pytestmark = [pytest.mark.slow, pytest.mark.needs("ptrace")]
RECORDED = {
    "redis": ("nothing_lost", "redis-server", "7.0.15-1~deb12"),
    "nats": ("nothing_lost", "nats-server", "2.9.10"),
    "zookeeper": ("nothing_lost", "zookeeper", "3.8.0"),
    "postgres_failover": ("nothing_lost", "postgresql", "15+"),
    "etcd": ("one_holder", "etcd-server", "3.4.23"),
    "etcd-late_write": ("no_late_write", "etcd-server", "3.4.23"),
    "etcd_kv-stale_read": ("Linearizability", "etcd-server", "3.4.23"),
}
"""For each trace: its invariant, and the package and release of its server."""
EXACT = "etcd", "etcd-late_write"
"""The other runs depend on more than their server's release, so only their failure has to repeat.

PostgreSQL sends an identifier that initdb has chosen, and Redis what the host's libraries have allocated.
The rest follow the timing of the JVM, of Go's runtime, or of the Python on which the clients run.
"""


def require_release(command, release):
    found = subprocess.run(command, shell=True, capture_output=True, text=True, check=False).stdout
    if not found.strip():
        pytest.skip(f"{command.split()[-1]} is not installed")
    if release not in found:
        pytest.skip(f"recorded with {release}, here is {found.strip()}")


def check_replay(name, invariant):
    path = Path(__file__).with_name("recorded") / f"{name}.jsonl.gz"
    replayed = demi.replay(path, lenient=name not in EXACT)
    assert replayed.divergence == ""
    assert replayed.violation.invariant == invariant


@pytest.mark.parametrize("name", RECORDED)
def test_the_bug_of_a_packaged_server_repeats(name):
    invariant, package, release = RECORDED[name]
    require_release(f"dpkg-query --show --showformat '${{Version}}' {package}", release)
    check_replay(name, invariant)


@pytest.mark.needs("go_raft")
@pytest.mark.parametrize("invariant", ["agreement", "catches_up", "commits"])
def test_a_bug_of_hashicorp_raft_repeats(invariant):
    require_release("dpkg-query --show golang-github-hashicorp-raft-dev", "1.1.2")
    check_replay(f"hashicorp_raft-{invariant}", invariant)
