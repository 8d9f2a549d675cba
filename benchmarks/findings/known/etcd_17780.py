"""The revision of a member decreases if it crashes during a compaction."""

from etcd_calls import add, call, cluster, encode, read, state

import demi


def compact(host):
    """Compact up to the latest revision, which here is that of a deletion."""
    call(host, "kv/put", key=encode("scratch"))
    revision = call(host, "kv/deleterange", key=encode("scratch"))["header"]["revision"]
    call(host, "kv/compaction", revision=revision, physical=True)


target = demi.replicated(
    "etcd_17780",
    cluster("--experimental-compaction-batch-limit 1"),
    add=add,
    read=read,
    state=state,
    admin={"compact": compact},
    faults=["crash"],
    period=5,
    recovery=30,
)


@target.scenario
def incident(run):
    for name in run.shuffled(run.servers):
        yield run.action("compact")
        yield run.line("compact tree index", name, within=5, required=False)
        yield run.seconds(0.01, 0.2)
        yield [demi.crash(name), demi.restart(name)]
        yield run.seconds(3, 5)
