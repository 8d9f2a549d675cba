"""Three etcd servers that never sync their log, in a data center that can lose power."""

from etcd_calls import NAMES, add, cluster, read

import demi

UNSAFE = NAMES
servers = {
    name: f"{command} --unsafe-no-fsync={name in UNSAFE}" for name, command in cluster().items()
}
target = demi.replicated(
    "etcd_no_fsync", servers, add=add, read=read, faults=["crash", "isolate", "power_loss_all"]
)
