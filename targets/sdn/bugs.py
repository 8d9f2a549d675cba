"""The named bugs of the `sdn` target, after the case studies of STS (SIGCOMM'14) and defects in os-ken.

Each bug is just a set of options, so users can define their own cases on the command line.
"""

from __future__ import annotations

from collections.abc import Mapping

from demi.core.target import Bug

NO_TRAFFIC = '{"reach": []}'
_FORGETFUL = {"app": "learning", "variant": "forgetful"}
_PATHS = {"app": "paths", "announce": True, "settle": 5.0, "count": 30}
_OBSERVED = {
    "app": "discovery",
    "count": 10,
    "settle": 5.0,
    "probes": 1000.0,
    "maps": 4.0,
    "policy": NO_TRAFFIC,
}
_PAIRS = {"app": "pairs", "controllers": 2}
_DIAMOND = {**_PAIRS, "topology": "ring:4 without h2,h4", "options": "--order heard"}
_SCL = {**_PAIRS, "coordination": "scl", "eventual": 20.0, "policy": NO_TRAFFIC}
_APART = "--others {others} --apart 00:00:00:00:00:01-00:00:00:00:00:03 --unknown "
_TENANTS = {
    "app": "tenants",
    "controllers": 2,
    "domains": "s1 s2,s3",
    "places": True,
    "settle": 3.0,
    "policy": '{"isolate": [["h1", "h3"], ["h3", "h1"]]}',
    "inputs": "migrate:2 peers:1",
    "count": 4,
}
_CASES = (
    Bug(
        "R1",
        "migration black hole: entries still point to where a host was",
        {**_FORGETFUL, "inputs": "send:6 migrate:1", "after": 60},
        "BlackHole",
    ),
    Bug(
        "R2",
        "link failure black hole: entries still point to a link that was cut",
        {**_FORGETFUL, "inputs": "send:6 sever:1", "count": 75, "after": 60},
        "BlackHole",
    ),
    Bug(
        "R4",
        "os-ken's native hub ignores the timeout of a wait, so link discovery stops",
        {
            "app": "discovery",
            "inputs": "",
            "count": 0,
            "settle": 10.0,
            "probes": 5.0,
            "policy": NO_TRAFFIC,
        },
        "Discovery",
    ),
    Bug(
        "ghost-link",
        (
            "in os-ken's topology, a probe that arrives after its link was cut restores the link "
            "permanently"
        ),
        {**_OBSERVED, "inputs": "cut:2 wait:2 sever:1"},
        "ControllerMap/ghost link",
    ),
    Bug(
        "ghost-switch",
        "os-ken's native hub ignores kill(), so a thread waits forever for a disconnected switch",
        {**_OBSERVED, "hub_kill": False, "inputs": "down:1 wait:2"},
        "ControllerMap/ghost switch",
    ),
    Bug(
        "premature-packet-in",
        "a switch sends a packet before the application knows the switch",
        {"variant": "premature", "handshake": False, "inputs": "send:1", "spacing": 3},
        "crash/KeyError",
    ),
    Bug(
        "null-pointer",
        "an application sends messages to a switch that has disconnected",
        {
            "app": "paths",
            "variant": "failed",
            "topology": "fattree:4",
            "count": 62,
            "settle": 1.0,
            "inputs": "send:6 down:1",
        },
        "crash/AttributeError",
    ),
    Bug(
        "memory-corruption",
        "all switches share one table of addresses",
        {"variant": "alias", "inputs": "send:1"},
        "BlackHole",
    ),
    Bug(
        "memory-leak",
        "the application keeps every packet, so its memory grows",
        {"variant": "leak", "topology": "line:2", "inputs": "arp:1", "memory": 300},
        "MemoryGrowth",
    ),
    Bug(
        "in-flight",
        "a packet overtakes its flow entry, so its sender appears to be on a link between switches",
        {
            **_PATHS,
            "variant": "inflight",
            "announce": False,
            "topology": "line:2",
            "inputs": "send:1",
            "spacing": 5,
            "count": 46,
        },
        "BlackHole",
    ),
    Bug(
        "discovery-loop",
        "packets are flooded before all links are known, so addresses are learned on the wrong port",
        {
            **_PATHS,
            "app": "tree",
            "variant": "eager",
            "announce": False,
            "handshake": False,
            "topology": "mesh:4",
            "inputs": "send:1",
            "spacing": 20,
            "transient": True,
            "settle": 0.0,
            "policy": NO_TRAFFIC,
        },
        "ForwardingLoop",
    ),
    Bug(
        "failover",
        (
            "a backup controller trusts the primary's saved state, and misses failures during "
            "the takeover"
        ),
        {
            **_PATHS,
            "app": "failover",
            "variant": "trusting",
            "topology": "mesh:2",
            "controllers": 2,
            "options": "--store {store}/state --member {name}",
            "inputs": "send:1 sever:1 kill:1",
            "spacing": 20,
            "count": 10,
        },
        "BlackHole",
    ),
    Bug(
        "overlapping-entries",
        "the forwarder's flow entries take priority over the firewall's",
        {
            "app": "firewall",
            "variant": "overlap",
            "inputs": "send:1",
            "options": "--deny 00:00:00:00:00:01>00:00:00:00:00:03",
            "policy": '{"isolate": [["h1", "h3"]]}',
        },
        "Isolation",
    ),
    Bug(
        "load-balancer",
        "a load balancer ignores errors from the switch, and misses that its flow table is full",
        {
            "app": "balancer",
            "variant": "careless",
            "topology": "single:5",
            "announce": True,
            "service": "10.0.0.100",
            "inputs": "flow:1",
            "count": 106,
            "table_size": 25,
            "options": "--service 10.0.0.100 --server 10.0.0.1 --server 10.0.0.2",
            "believes": True,
        },
        "Correspondence",
    ),
    Bug(
        "timer-interleaving",
        "an entry expires while it is renewed, and the application forgets it",
        {
            "variant": "lease",
            "topology": "line:2",
            "inputs": "send:2 wait:1",
            "believes": True,
            "count": 39,
        },
        "Correspondence",
    ),
    Bug(
        "thread-race",
        "two threads read, wait, and write the same counter",
        {"variant": "race", "inputs": "send:1", "believes": True, "settle": 0.01, "spacing": 3},
        "Correspondence",
    ),
    Bug(
        "order-dependent",
        (
            "two controllers choose different shortest paths, because they learned the links in "
            "different orders"
        ),
        {**_DIAMOND, "inputs": "cut:1", "count": 2, "spacing": 6},
        "BlackHole/miss",
    ),
    Bug(
        "tug-of-war",
        "SCL: proxies whose controllers want different flow entries overwrite each other forever",
        {**_SCL, **_DIAMOND, "inputs": "cut:1", "count": 4, "spacing": 20},
        "Churn",
    ),
    Bug(
        "digest-gap",
        "SCL: a proxy that has missed the second-latest link event never receives it",
        {
            **_SCL,
            "flaw": "digest-gap",
            "topology": "line:2",
            "inputs": "cut:2 sever:1 lose:3 split:1",
            "count": 8,
            "spacing": 20,
        },
        "Awareness",
    ),
    Bug(
        "agent-restart",
        "SCL: a restarted agent reuses sequence numbers, so proxies ignore its link events",
        {
            **_SCL,
            "flaw": "agent-restart",
            "topology": "line:2",
            "inputs": "agent:1 cut:1 sever:1",
            "count": 4,
        },
        "Awareness",
    ),
    Bug(
        "empty-table",
        "SCL: an agent does not report an empty flow table, so lost entries are never reinstalled",
        {
            **_SCL,
            "flaw": "empty-table",
            "topology": "single:2",
            "inputs": "crash:1 send:1",
            "count": 4,
        },
        "Installed",
    ),
    Bug(
        "fail-open",
        "a partitioned controller forwards packets to unknown addresses, including another tenant's",
        {**_TENANTS, "options": _APART + "forward"},
        "Isolation",
    ),
    Bug(
        "fail-closed",
        "a partitioned controller drops packets to unknown addresses, including its own tenant's",
        {**_TENANTS, "options": _APART + "drop"},
        "Reachability",
    ),
)
BUGS: Mapping[str, Bug] = {bug.name: bug for bug in _CASES}
