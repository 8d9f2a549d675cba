"""The named bugs: worked cases, after the table of STS (SIGCOMM'14) and what was found in os-ken.

A case is only settings (application, variant, topology, inputs), so anybody's own case is
made the same way on the command line.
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
        "os-ken's native hub: a wait with a timeout never times out, so discovery falls silent",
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
        "os-ken's topology: a probe that arrives after a link was cut brings it back, for ever",
        {**_OBSERVED, "inputs": "cut:2 wait:2 sever:1"},
        "ControllerMap/ghost link",
    ),
    Bug(
        "ghost-switch",
        "os-ken's native hub: kill() does nothing, so a thread waits for ever for a switch that is gone",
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
        "an application talks to a switch that is gone",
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
        "every packet is kept for ever",
        {"variant": "leak", "topology": "line:2", "inputs": "arp:1", "memory": 300},
        "MemoryGrowth",
    ),
    Bug(
        "in-flight",
        "a packet overtakes the entry for it, and its sender seems to have moved into a link",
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
        "packets are flooded before all links are known, and are learned from the wrong side",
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
        "a backup trusts the store of the primary, and never learns what failed in between",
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
        "a forwarder's entries come before those of the firewall",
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
        "a load balancer ignores errors of switches, and does not learn that the table is full",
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
        "two controllers take different shortest paths, since they heard of the links in different orders",
        {**_DIAMOND, "inputs": "cut:1", "count": 2, "spacing": 6},
        "BlackHole/miss",
    ),
    Bug(
        "tug-of-war",
        "SCL: proxies whose controllers want different entries put the switches right for ever",
        {**_SCL, **_DIAMOND, "inputs": "cut:1", "count": 4, "spacing": 20},
        "Churn",
    ),
    Bug(
        "digest-gap",
        "SCL: a proxy that lacks the change before the newest one is never sent a newer one",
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
        "SCL: an agent that restarts numbers changes from the beginning, and proxies know those numbers",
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
        "SCL: an agent says nothing of an empty table, so a switch never gets back what it lost",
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
        "a controller that is cut off forwards packets to unknown addresses, and one is a stranger's",
        {**_TENANTS, "options": _APART + "forward"},
        "Isolation",
    ),
    Bug(
        "fail-closed",
        "a controller that is cut off drops packets to unknown addresses, and one is a friend's",
        {**_TENANTS, "options": _APART + "drop"},
        "Reachability",
    ),
)
BUGS: Mapping[str, Bug] = {bug.name: bug for bug in _CASES}
