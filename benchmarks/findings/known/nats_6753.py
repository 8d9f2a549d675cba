"""A stream that begins at a sequence number of its user's choice is empty after a restart."""

import json

from jetstream import add, connect, read

import demi


async def setup(client):
    stream = {"name": "s", "subjects": ["s.*"], "first_seq": 1000}
    await client.request("$JS.API.STREAM.CREATE.s", json.dumps(stream).encode())


target = demi.replicated(
    "nats_6753",
    {"n1": "nats-server -js -sd data"},
    connect=connect,
    setup=setup,
    add=add,
    read=read,
    faults=["terminate"],
)
