"""A rolling upgrade that NATS supports."""

from jetstream import add, connect, read, setup
from jetstream_bucket import servers, state
from releases import upgraded_from

import demi

target = demi.replicated(
    "nats_upgrade",
    upgraded_from("nats-2.12.1", servers),
    connect=connect,
    setup=setup,
    add=add,
    read=read,
    state=state,
    faults=["upgrade"],
    period=2,
)
