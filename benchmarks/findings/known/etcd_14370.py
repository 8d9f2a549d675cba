"""A cluster of one member loses an acknowledged write."""

from etcd_calls import add, cluster, read

import demi

target = demi.replicated(
    "etcd_14370", cluster(names=["n1"]), add=add, read=read, faults=["slow_disk", "power_loss"]
)
