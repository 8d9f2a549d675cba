"""A reload forgets that JetStream was switched on by a flag."""

from jetstream import add, connect, read

import demi


async def setup(client):
    await client.jetstream().add_stream(name="s", subjects=["s.*"])


servers = {
    "n1": demi.Server("nats-server -js -sd data -c nats.conf", files={"nats.conf": "port: 4222\n"})
}
target = demi.replicated(
    "nats_6606",
    servers,
    connect=connect,
    setup=setup,
    add=add,
    read=read,
    faults=["send_signal"],
    recovery=15,
)
