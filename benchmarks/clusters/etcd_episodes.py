"""etcd under the inputs, faults and properties of `hashicorp_raft`, as a second consensus implementation.

    demi fuzz benchmarks/clusters/etcd_episodes.py --each --max-time 30m

Needs the program `etcd` (Debian: etcd-server). The client is `etcd_client.py`.
"""

from __future__ import annotations

import demi
from demi.targets.etcd.peers import Peers
from demi.targets.hashicorp_raft.safety import Agreement

MEMBERS = ("n1", "n2", "n3")
CLUSTER = ",".join(f"{name}=http://{{{name}}}:2380" for name in MEMBERS)
PATIENCE_SECONDS, PATIENCE_EVENTS = 20, 1500


def describe_member(name: str) -> demi.Server:
    peers, clients = f"http://{{{name}}}:2380", f"http://{{{name}}}:2379"
    return demi.Server(
        f"etcd --name {name} --data-dir data --logger zap --log-level info --snapshot-count 4"
        f" --listen-peer-urls {peers} --initial-advertise-peer-urls {peers}"
        f" --listen-client-urls {clients} --advertise-client-urls {clients} --initial-cluster {CLUSTER}",
        fatal=r"^panic: ",
        functions=r"etcd/(raft|etcdserver|mvcc|wal)\.",
    )


client = demi.Server(
    ["python3", "-S", "etcd_client.py", *(f"{name}={{{name}}}" for name in MEMBERS)],
    shows={name: rf"^(acked|failed) .*{name}$" for name in MEMBERS},
)
target = demi.processes(
    "etcd_episodes",
    {**{name: describe_member(name) for name in MEMBERS}, "client": client},
    framing={2380: Peers()},
    prefix=[demi.Wait(seconds=3)],
)
for fault in ("cut", "cut_one_way", "pause", "crash"):
    target.fault(fault, *MEMBERS, weight=0.5)
target.fault("stall", *MEMBERS, weight=1.5)
target.check(Agreement(["client"]))


@target.external
def isolate(draw: demi.Draw) -> list[demi.External]:
    """One member reaches no other member for a while."""
    member = draw.choice(MEMBERS)
    links = [sorted((member, other)) for other in MEMBERS if other != member]
    return [demi.cut(*link) for link in links] + [demi.heal(*link) for link in links]


@target.input("client", member=MEMBERS, count=(1, 4, 16))
def write(member: str, count: int) -> str:
    """The client sends several writes at once."""
    return f"write {member} {count}"


@target.input("client", member=MEMBERS, to=MEMBERS)
def transfer(member: str, to: str) -> str:
    """An operator asks a member to hand its leadership to another."""
    return f"transfer {member} {to}"


@target.input("client", member=MEMBERS, weight=0.5)
def defragment(member: str) -> str:
    """An operator asks a member to rewrite its database file."""
    return f"defragment {member}"


@target.eventually(within=PATIENCE_SECONDS, events=PATIENCE_EVENTS)
def commits(view: demi.View) -> str | None:
    """Without faults, every member accepts writes again."""
    failing = [name for name in MEMBERS if getattr(view["client"], name) != "acked"]
    return f"writes fail at {', '.join(failing)}" if failing else None
