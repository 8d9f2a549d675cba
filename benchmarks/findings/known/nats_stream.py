"""A replicated stream loses acknowledged messages when its servers lose power."""

from jetstream import add, connect, read, servers, setup

import demi

FAULTS = ["power_loss_all"]
CONFIGURATION = "jetstream { sync_interval: 2m }"

files = {"nats.conf": CONFIGURATION}
target = demi.replicated(
    "nats_stream",
    {
        name: demi.Server(f"{command} -c nats.conf", files=files)
        for name, command in servers.items()
    },
    connect=connect,
    setup=setup,
    add=add,
    read=read,
    faults=FAULTS,
    period=2,
)
