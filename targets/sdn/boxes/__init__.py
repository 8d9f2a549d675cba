"""The `boxes` target: a network with middleboxes (firewalls, NATs, caches, balancers, detectors).

Middleboxes are stateful, so it takes a sequence of packets to violate a policy. A decision procedure
proposes the shortest such sequence, and the simulated network confirms it. Switches and controllers are
those of the `sdn` target.

    demi decide boxes --set topology=office:100
    demi fuzz boxes --bug deleted-rule
"""

from __future__ import annotations

from collections.abc import Sequence

from demi.core.invariant import Invariant
from demi.core.target import Bug, Config, Decision, Parts, Profile, Target
from demi.core.world import World
from demi.targets.sdn import ALLOWED
from demi.targets.sdn import DEFAULTS as NETWORK
from demi.targets.sdn.boxes.plan import Plan, find_plan

ROUTES = "routes"  # no controller program: shortest paths
_KEPT = (
    "variant",
    "options",
    "command",
    "controller",
    "controllers",
    "announce",
    "settle",
    "probes",
)
DEFAULTS: dict[str, object] = {
    **{name: NETWORK[name] for name in _KEPT},
    "topology": "office:8",
    "defect": "",
    "without": "",
    "app": ROUTES,
    "inputs": "send:6 cut:1",
    "count": 10,
    "spacing": 20,
    "failures": 0,
}
_WHAT = ("topology", "defect", "without")
INPUTS = ("send", "cut", "sever", "wait", "drop")

_CONTROLLER = {"hub_kill": True, "hosts": "plain", "exceptions": "fail", "configs": ""}
"""The settings of `sdn` that a controller needs, and that this target does not offer."""


def _plan(config: Config) -> Plan:
    """Load the network and policy that the configuration names."""
    return find_plan(*(config[word] for word in _WHAT))


def _make(config: Config) -> World:
    """Build the simulated network with its middleboxes and controllers."""
    from demi.targets.sdn.boxes.world import BoxWorld
    from demi.targets.sdn.controllers.chosen import chosen
    from demi.targets.sdn.controllers.interface import Controller
    from demi.targets.sdn.controllers.routes import Routes
    from demi.targets.sdn.store import Store

    plan = _plan(config)
    store = Store()
    routed = config["app"] == ROUTES and not config["command"]
    controllers: list[Controller] = (
        [Routes("c1", plan.topology)] if routed else chosen({**config, **_CONTROLLER}, store)
    )
    return BoxWorld(
        plan, controllers, settle=config["settle"], announce=config["announce"], store=store
    )


def _invariants(config: Config) -> Sequence[Invariant]:
    """Return the invariants for the rules of the configured policy."""
    from demi.targets.sdn.boxes.invariants import rule_invariants

    return rule_invariants(_plan(config).rules)


def _profile(config: Config) -> Profile:
    """Return the fuzzing profile: which packets and failures are generated."""
    from demi.targets.sdn.profile import profile, read_inputs

    topology = _plan(config).topology
    inputs = read_inputs(config["inputs"], INPUTS, topology.name)
    return profile(topology, inputs, (config["count"],) * 2, (0, config["spacing"]))


def _parts(config: Config) -> Parts:
    """Return the parts that minimization may remove: hosts, but no middleboxes or switches."""
    gone = [name for name in config["without"].split(",") if name]

    def without(more: Sequence[str]) -> Config:
        """Return the configuration without these hosts. Raises TargetError if the policy needs one."""
        less = {**config, "without": ",".join(dict.fromkeys([*gone, *more]))}
        _plan(less)  # raises TargetError where a rule or a box names one of them
        return less

    return Parts(_plan(config).topology.hosts, without, lambda world, config: _make(config))


def _decide(config: Config, world: World) -> Decision:
    """Decide which policy rules can be violated, for `demi decide`."""
    from demi.targets.sdn.boxes.decision import decide

    return decide(config, world)


_CASES = (
    ("deleted-rule", "office", "a rule of a firewall was deleted", "FlowIsolation", 0),
    (
        "backup-rule",
        "office",
        "a rule is missing from the firewall on the backup path",
        "FlowIsolation",
        1,
    ),
    ("open-cache", "library", "a cache answers everybody", "DataIsolation", 0),
    ("way-round", "lab", "a shorter path bypasses the intrusion detector", "Traversal", 0),
    ("bridged", "home", "hosts are reached from outside", "FlowIsolation", 0),
    (
        "wrong-server",
        "shop",
        "a load balancer forwards requests to the database",
        "DataIsolation",
        0,
    ),
    ("forgotten-ban", "hotel", "a firewall forgets which hosts it has banned", "DataIsolation", 0),
)
BUGS = {
    name: Bug(name, doc, {"topology": topology, "defect": name, "failures": failures}, finds)
    for name, topology, doc, finds, failures in _CASES
}

TARGET = Target(
    name="boxes",
    doc="reachability and isolation in networks with firewalls, NATs, caches and other middleboxes",
    make=_make,
    invariants=_invariants,
    profile=_profile,
    defaults=DEFAULTS,
    allowed={name: values for name, values in ALLOWED.items() if name in DEFAULTS},
    bugs=BUGS,
    pipeline="inputs",
    parts=_parts,
    decide=_decide,
)
