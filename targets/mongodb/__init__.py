"""MongoDB: one server (`mongodb`) or a replica set (`mongodb_set`), with a client that stores documents.

With write concern `w: 1`, a server acknowledges a document before it writes its journal, so a power
loss can lose it. With `journal=true` (`j: true`), nothing is lost.

In a replica set, `w: 1` loses what the next primary has not received. With `majority=true`, a write
waits for two of three members, and a read confirms that its server is still the primary.
"""

from __future__ import annotations

import json
import sys

from demi.authoring.faults import cut
from demi.authoring.inputs import Draw
from demi.core.events import External, Wait
from demi.interpose.processes.program import Server
from demi.targets.acknowledged import acknowledged

_NO_SOCKET = ("--nounixsocket",)  # it would replace that of a real server in /tmp
_SHOWS = {"ready": "Waiting for connections"}


def _client(**concern: object) -> Server:
    """Describe a client node that uses the given write concern."""
    return Server(environment={"WRITE_CONCERN": json.dumps(concern)})


target = acknowledged(
    __file__,
    "mongodb",
    __doc__,
    {"m1": Server("mongod --dbpath . --bind_ip_all", shows=_SHOWS, isolation_arguments=_NO_SOCKET)},
    faults={"power_loss": ["m1"]},
    loses=("lost_write", "a power loss destroys an acknowledged document", {"journal": False}),
    client=lambda journal: _client(w=1, j=journal),
    settings={"journal": False},
    items=(4, 8),
    spacing=(0, 0),
)
MEMBERS = ("m1", "m2", "m3")
_MEMBER = Server(
    "mongod --dbpath . --bind_ip_all --replSet set"
    " --setParameter diagnosticDataCollectionEnabled=false",  # which reads how this machine is
    shows={"role": r'"newState":"([A-Z\d]+)"'},
    isolation_arguments=_NO_SOCKET,
)
_HOSTS = ",".join(f"{{{member}}}" for member in MEMBERS)
replica_set = acknowledged(
    __file__,
    "mongodb_set",
    __doc__,
    dict.fromkeys(MEMBERS, _MEMBER),
    faults={"crash_stop": ["m1"]},
    loses=("lost_write", "a failover loses an acknowledged document", {"majority": False}),
    client=lambda majority: _client(w="majority" if majority else 1),
    others={"admin": Server([sys.executable, "-S", "client.py", _HOSTS, "initiate"], ends=True)},
    settings={"majority": False},
    prefix=[Wait(seconds=4)],  # m1 is elected, and the others have its data
    items=(4, 8),
    spacing=(0, 0),
    steps=3000,
    wait=Wait(seconds=4),
)


@replica_set.external
def cut_off(draw: Draw) -> list[External]:
    """Partition the first primary from the other members."""
    return [cut("m1", "m2"), cut("m1", "m3")]
