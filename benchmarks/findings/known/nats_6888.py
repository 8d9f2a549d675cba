"""A replicated stream is forgotten after some of its servers were killed and restarted."""

from jetstream import add, connect, read, servers, setup

import demi

target = demi.replicated(
    "nats_6888",
    servers,
    connect=connect,
    setup=setup,
    add=add,
    read=read,
    faults=["crash", "crash_all"],
    period=2,
    recovery=60,
)


@target.scenario
def incident(run):
    for _ in range(4):
        yield [demi.crash(name) for name in run.shuffled(run.servers)[: run.choice([1, 2, 3])]]
        yield run.seconds(1, 5)
        yield run.repairs()
        yield run.seconds(2, 10)
