"""A key-value bucket on three NATS servers, whose replicas are compared. Needs nats-server and nats-py."""

import json
from contextlib import suppress
from urllib.request import urlopen

import nats
from nats.js.errors import APIError, NotFoundError

import demi

NO_MESSAGE = 10037


async def connect(host):
    return await nats.connect(f"nats://{host}", allow_reconnect=False)


async def setup(client):
    await client.jetstream().create_key_value(bucket="b", replicas=3)
    # This makes the servers save their metadata, as those of an older cluster have done.
    await client.jetstream().add_stream(name="t")
    await client.jetstream().delete_stream("t")


async def write(client, key, value):
    await client.jetstream().publish(f"$KV.b.{key}", str(value).encode())


async def read(client, key):
    try:
        return (await client.jetstream().get_last_msg("KV_b", f"$KV.b.{key}")).data
    except NotFoundError as error:
        if error.err_code != NO_MESSAGE:
            raise


def state(host):
    """Clients read only from the leader, but the monitoring port shows each replica."""
    with urlopen(f"http://{host}:8222/jsz?streams=true") as response:
        own = json.load(response)["account_details"][0]["stream_detail"][0]["state"]
    return own["last_seq"], own["messages"]


async def create(client, value):
    """Create a key twice. The servers must refuse the second attempt."""
    if_absent = {"Nats-Expected-Last-Subject-Sequence": "0"}
    await client.jetstream().publish(f"$KV.b.c{value}", b"v", headers=if_absent)
    with suppress(APIError):
        await client.jetstream().publish(f"$KV.b.c{value}", b"v", headers=if_absent)


NAMES = "n1", "n2", "n3"
ROUTES = ",".join(f"nats://{{{name}}}:6222" for name in NAMES)
CLUSTER = f"--cluster_name c --cluster nats://0.0.0.0:6222 --routes {ROUTES}"
servers = {name: f"nats-server -js -sd data -m 8222 -n {name} {CLUSTER}" for name in NAMES}
target = demi.replicated(
    "jetstream_bucket",
    servers,
    connect=connect,
    setup=setup,
    write=write,
    read=read,
    state=state,
    background={"create": create},
    faults=["crash", "pause", "isolate"],
    recovery=30,
    period=2,
)


@target.scenario
def leader_keeps_crashing(run):
    for _ in range(4):
        yield run.seconds(3, 10)
        yield demi.crash(run.leader())
        yield run.seconds(2)
        yield run.repairs()
