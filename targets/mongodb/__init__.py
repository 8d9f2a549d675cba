"""MongoDB: one server (`mongodb`) or a replica set (`mongodb_set`), and a client that stores documents.

With write concern `w: 1` a server acknowledges a document when it is in memory, and writes its journal
ten times a second; so a loss of power takes what a client was told is stored.  With `journal=true` the client
asks it to wait for the journal (`j: true`), and nothing is lost.

In a replica set `w: 1` loses what the next primary was not yet sent; with `majority=true` a write waits for
two of three, and a read makes sure that its server is still the primary.
"""

from __future__ import annotations

import json
import sys
from typing import Any

from demi.authoring.faults import cut
from demi.authoring.inputs import Draw
from demi.core.events import External, Wait
from demi.interpose.processes.program import Server
from demi.targets.acknowledged import acknowledged

_NO_SOCKET = ("--nounixsocket",)  # it would replace that of a real server in /tmp
_SHOWS = {"ready": "Waiting for connections"}


def _client(**concern: Any) -> Server:
    return Server(environment={"WRITE_CONCERN": json.dumps(concern)})


target = acknowledged(
    __file__,
    "mongodb",
    __doc__,
    {"m1": Server("mongod --dbpath . --bind_ip_all", shows=_SHOWS, isolation_arguments=_NO_SOCKET)},
    faults={"power_loss": ["m1"]},
    loses=("lost_write", "a loss of power takes an acknowledged document", {"journal": False}),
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
_HOSTS = ",".join(f"{{{one}}}" for one in MEMBERS)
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
    """The first primary reaches its clients alone."""
    return [cut("m1", "m2"), cut("m1", "m3")]
