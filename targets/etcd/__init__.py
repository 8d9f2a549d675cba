"""etcd: three servers as Debian ships them, with clients of its locks (`etcd`) and keys (`etcd_kv`).

A lock is released when its lease expires, so a holder that was paused for longer carries on as if it
still had it (Jepsen: etcd 3.4.3, 2020). With `--set writes=fenced`, each write checks the lock in the
same transaction, which is safe. With `--set writes=plain`, a late write gets through.

Reads and writes of a key are linearizable under any partition, pause or crash. A serializable read
is answered by one server, which may lack the latest write.

Needs the programs `etcd` and `etcdctl` (Debian: etcd-server, etcd-client).
"""

from __future__ import annotations

import re

from demi.authoring.faults import input as put
from demi.authoring.programs import processes
from demi.authoring.workloads.builder import replicated
from demi.core.invariant import View
from demi.core.target import Bug
from demi.interpose.processes.programs.program import Server
from demi.targets.etcd.peers import Peers

SERVERS = ("n1", "n2", "n3")
_CLUSTER = ",".join(f"{name}=http://{{{name}}}:2380" for name in SERVERS)
_CLIENTS = ",".join(f"http://{{{name}}}:2379" for name in SERVERS)


def _server(name: str) -> Server:
    """Describe one etcd server of the three-node cluster."""
    peers, clients = f"http://{{{name}}}:2380", f"http://{{{name}}}:2379"
    return Server(
        f"etcd --name {name} --data-dir data --log-level error"
        f" --listen-peer-urls {peers} --initial-advertise-peer-urls {peers}"
        f" --listen-client-urls {clients} --advertise-client-urls {clients}"
        f" --initial-cluster {_CLUSTER} --initial-cluster-state new",
        shows={"role": r"became (\w+) at term (\d+)"},
        fatal=r"^panic: ",
    )


_WRITE = r"""
# What a client does while it has the lock: write.sh ENDPOINTS plain|fenced
sleep 1
if [ $2 = fenced ]; then asked="create(\"$ETCD_LOCK_KEY\") > \"0\"\n"; fi
set -- $(printf "$asked\nget x\nput x $ETCD_LOCK_REV\n\n\n" | etcdctl --endpoints $1 txn)
if [ $1 = SUCCESS ]; then echo "x was ${3:-0} and is $ETCD_LOCK_REV"; fi
"""
"""The script that a lock holder runs. It writes its lock's revision, so the value must only increase."""
NODES = {name: _server(name) for name in SERVERS}
target = processes(
    "etcd",
    {**NODES, **dict.fromkeys(("c1", "c2"), Server(files={"write.sh": _WRITE}))},
    framing={2380: Peers()},
    settings={"ttl": 2, "writes": ""},
    bugs=[
        Bug(
            "late_write",
            "a client that has lost its lock overwrites the next holder's write",
            {"writes": "plain"},
            "no_late_write",
        )
    ],
    prefix=[put("c1", "lock"), put("c2", "lock")],
    items=(1, 3),
    spacing=(0, 0),
    steps=2000,
)
target.fault("pause", "c1", "c2")


@target.input("c1", "c2", weight=0.01)
def lock(ttl: int, writes: str) -> str:
    """Acquire the lock, and either keep it or write the value that it guards."""
    work = f" sh write.sh {_CLIENTS} {writes}" if writes else ""
    return f"etcdctl --endpoints {_CLIENTS} lock it --ttl {ttl}{work}"


@target.observe("c1", "c2")
def holds(log: list[str]) -> dict[str, object]:
    """Parse a client's output into the lock key that it holds and the (old, new) values that it wrote."""
    wrote = [tuple(map(int, re.findall(r"\d+", line))) for line in log if line.startswith("x was")]
    return {"holds": next((line for line in log if line.startswith("it/")), ""), "wrote": wrote}


@target.invariant
def one_holder(view: View) -> str | None:
    """Two clients never hold the lock at once."""
    holders = [name for name in ("c1", "c2") if view[name] and view[name].holds]
    if len(holders) > 1:
        return f"{' and '.join(holders)} both hold the lock"
    return None


@target.invariant
def no_late_write(view: View) -> str | None:
    """A client does not write over what a later holder of the lock has written."""
    clients = [view[name] for name in ("c1", "c2") if view[name]]
    late = [(new, old) for client in clients for old, new in client.wrote if new < old]
    return f"the holder of revision {late[0][0]} wrote over revision {late[0][1]}" if late else None


KEY_BUGS = [
    Bug(
        "stale_read",
        "a serializable read misses a completed write, as etcd documents",
        {"serializable": True},
        "Linearizability",
    )
]
keys = replicated(
    "etcd_kv",
    NODES,
    write="operations.py:write",
    read="operations.py:read",
    framing={2380: Peers()},
    settings={"serializable": False},
    bugs=KEY_BUGS,
).target
