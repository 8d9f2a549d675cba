"""A rolling upgrade that etcd supports."""

from etcd_calls import cluster
from etcd_cluster import add, lease, read, state
from releases import upgraded_from

import demi

servers = upgraded_from("etcd-3.6.18", cluster())
target = demi.replicated(
    "etcd_upgrade",
    servers,
    add=add,
    read=read,
    state=state,
    background={"lease": lease},
    faults=["upgrade"],
    period=2,
)
