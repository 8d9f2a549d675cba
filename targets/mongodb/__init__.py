"""MongoDB: one server (`mongodb`) or a replica set (`mongodb_set`), with a client that stores documents.

With write concern `w: 1`, a server acknowledges a document before it writes its journal, so a power
loss can lose it. With `journal=true` (`j: true`), nothing is lost.

In a replica set, `w: 1` loses what the next primary has not received. With `majority=true`, a write
waits for two of three members, and a read confirms that its server is still the primary.
"""

from __future__ import annotations

import json

from demi.authoring.workloads.builder import replicated
from demi.core.target import Bug
from demi.interpose.processes.programs.program import Server
from demi.targets.acknowledged import acknowledged

_NO_SOCKET = ("--nounixsocket",)  # it would replace that of a real server in /tmp
_SHOWS = {"ready": "Waiting for connections"}


def client_with(**concern: object) -> Server:
    """Describe a client node that uses the given write concern."""
    return Server(environment={"WRITE_CONCERN": json.dumps(concern)})


target = acknowledged(
    __file__,
    "mongodb",
    __doc__,
    {"m1": Server("mongod --dbpath . --bind_ip_all", shows=_SHOWS, isolation_arguments=_NO_SOCKET)},
    faults={"power_loss": ["m1"]},
    loses=("lost_write", "a power loss destroys an acknowledged document", {"journal": False}),
    client=lambda journal: client_with(w=1, j=journal),
    settings={"journal": False},
    items=(4, 8),
    spacing=(0, 0),
)
MEMBERS = ("m1", "m2", "m3")
MEMBER = Server(
    "mongod --dbpath . --bind_ip_all --replSet set"
    " --setParameter diagnosticDataCollectionEnabled=false",  # which reads how this machine is
    shows={"role": r'"newState":"([A-Z\d]+)"'},
    isolation_arguments=_NO_SOCKET,
)
replica_set = replicated(
    "mongodb_set",
    dict.fromkeys(MEMBERS, MEMBER),
    connect="client.py:connect",
    setup="client.py:initiate",
    add="client.py:add_to_set",
    read="client.py:read_set",
    period=2,
    faults={
        "isolate": 2,
        "pause": 1,
        "crash": 0.5,
    },  # A restart costs as much as the rest of a run.
    settings={"majority": False},
    bugs=[
        Bug(
            "lost_write",
            "a failover loses an acknowledged document",
            {"majority": False},
            "nothing_lost",
        )
    ],
).target
