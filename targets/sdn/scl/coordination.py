"""Set up the coordination between several controllers, which are themselves the same in each mode.

none   each controller talks to every switch that it can reach
scl    proxies and agents gossip link changes
rsm    as scl, but Raft orders the link changes
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from demi.core.errors import TargetError, nearest
from demi.core.target import Config
from demi.targets.sdn.controllers.interface import Controller
from demi.targets.sdn.controllers.observed import Observed
from demi.targets.sdn.network.switch import Switch
from demi.targets.sdn.network.topology import find_topology
from demi.targets.sdn.network.wiring import MakeSwitch
from demi.targets.sdn.scl.agent import Agents
from demi.targets.sdn.scl.consensus import Consensus
from demi.targets.sdn.scl.gossip import Gossip, Sharing
from demi.targets.sdn.scl.proxy import Proxy

WAYS = ("none", "scl", "rsm")
LEAST = 20.0  # seconds: to hear of a change from an agent, then of another proxy, to compare tables, and to
# see that they stay as they are
NOBODY = "-"  # the domain of a controller that reaches no switch
FLAWS = ("digest-gap", "agent-restart", "empty-table")


def check_coordination(config: Config) -> None:
    """Raise TargetError if the coordination options are unknown or inconsistent."""
    way, flaw = config["coordination"], config["flaw"]
    if way not in WAYS:
        raise TargetError(
            f"there is no kind of coordination between controllers called {way!r}",
            remedy=nearest(way, WAYS),
        )
    if flaw and flaw not in FLAWS:
        raise TargetError(f"SCL has no flaw {flaw!r}", remedy=nearest(flaw, FLAWS))
    if flaw and way != "scl":
        raise TargetError(f"{flaw} is a flaw of SCL", remedy="add --coordination scl")
    if way != "none" and 0 < config["eventual"] < LEAST:
        text = f"controllers cannot agree within {config['eventual']:g} s by {way}"
        raise TargetError(text, remedy=f"--eventual {LEAST:g} or more; 0 checks nothing")


def coordinated(config: Config, controllers: Sequence[Controller]) -> Sequence[Controller]:
    """Wrap the controllers in the proxies or observers that the configuration requires."""
    check_coordination(config)
    size, names = config["table_size"], [controller.name for controller in controllers]
    if config["replay_orders"] or (config["eventual"] and config["coordination"] == "none"):
        controllers = [Observed(controller, size) for controller in controllers]
    if config["coordination"] == "none":
        return controllers

    def sharing(name: str) -> Sharing:
        """Create the strategy by which the proxy `name` shares link changes: Raft or gossip."""
        if config["coordination"] == "rsm":
            return Consensus(name, names)
        return Gossip([other for other in names if other != name], config["flaw"] == "digest-gap")

    return [Proxy(controller, sharing(controller.name), size) for controller in controllers]


def switches(config: Config) -> Callable[[], MakeSwitch]:
    """Return a function that gives each run its switch factory, with agents if there are proxies."""
    if config["coordination"] == "none":
        return lambda: Switch
    return lambda: Agents(config["flaw"])


def domains(config: Config) -> list[list[str]]:
    """Parse which switches each controller reaches, as in `s1,s2 s3`. [] means that each reaches all."""
    found: list[list[str]] = [
        [] if word == NOBODY else word.split(",") for word in config["domains"].split()
    ]
    known = find_topology(config["topology"]).switches
    for name in [name for domain in found for name in domain]:
        if name not in known:
            raise TargetError(f"domains: there is no switch {name!r}", remedy=nearest(name, known))
    if found and len(found) != config["controllers"]:
        text = f"{len(found)} domains for {config['controllers']} controllers"
        raise TargetError(text, remedy='give one domain for each controller, as in "s1,s2 s3"')
    return found
