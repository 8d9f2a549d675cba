"""The `sdn` target: simulated OpenFlow networks around real, unmodified controllers.

Network failures are the inputs of a run. demi looks for the shortest sequence of them that leaves a
forwarding loop, a black hole or a policy violation. The design follows STS (Scott et al., SIGCOMM'14),
with virtual time and exact detection of quiescence instead of its heuristics.

Controller code is imported only when a world is built. `controllers/` intercepts the controllers,
`network/` and `world.py` simulate the network, and `check/` holds the invariants.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

from demi.core.errors import TargetError
from demi.core.events import External
from demi.core.invariant import CRASH, Invariant, Violation
from demi.core.target import MANY, Config, Parts, Profile, Target, configure
from demi.core.world import World
from demi.targets.sdn.bugs import BUGS
from demi.targets.sdn.network.topology import find_topology
from demi.targets.sdn.settings import (
    MODEL,
    find_machine_obstacle,
    has_real_hosts,
    policy_of,
    settle_seconds,
    waits_for_faucet,
    wants_machine,
)
from demi.targets.sdn.store import Store

if TYPE_CHECKING:
    from demi.targets.sdn.controllers.interface import Controller
    from demi.targets.sdn.world import NetworkWorld

DEFAULTS = {
    "app": "learning",
    "variant": "",
    "options": "",
    "announce": False,
    "topology": "line:3",
    "command": "",
    "controller": "in-process",
    "hub_kill": True,
    "controllers": 1,
    "inputs": "usual",
    "count": 60,
    "spacing": 60,
    "settle": 0.0,
    "timers": "ordered",
    "policy": "",
    "service": "",
    "transient": False,
    "after": 0,
    "table_size": 4096,
    "handshake": True,
    "storm": 400,
    "probes": 0.0,
    "believes": False,
    "headers": False,
    "echoes": False,
    "maps": 0.0,
    "memory": 0,
    "failures": 0,
    "coordination": "none",
    "flaw": "",
    "eventual": 0.0,
    "replay_orders": 0,
    "domains": "",
    "places": False,
    "in_band": False,
    "hosts": "auto",
    "exceptions": "fail",
    "buffers": False,
    "configs": "",
    "model": MODEL,
}
_FROM_0 = (
    "after",
    "count",
    "eventual",
    "failures",
    "maps",
    "memory",
    "probes",
    "replay_orders",
    "settle",
    "spacing",
)
ALLOWED = {
    **dict.fromkeys(_FROM_0, range(MANY)),
    "storm": range(1, MANY),
    "table_size": range(1, MANY),
    "hosts": ("auto", "real", "plain"),
    "exceptions": ("fail", "log"),
    "model": range(1, MODEL + 1),
}


def _make(config: Config) -> World:
    """Build the simulated network and the controllers that the configuration selects."""
    # A controller takes what is imported after it for its own, so the invariants come first.
    import demi.targets.sdn.check.controllers
    import demi.targets.sdn.check.echoes
    import demi.targets.sdn.check.invariants
    import demi.targets.sdn.world  # noqa: F401
    from demi.targets.sdn.controllers.chosen import chosen

    store = Store()
    _profile(config)  # what is wrong with it is said before anything runs
    world = network(config, chosen(config, store), store)
    if wants_machine(config) and (obstacle := find_machine_obstacle()):
        world.fall_back(obstacle)
    return world


def network(config: Config, controllers: Sequence[Controller], store: Store) -> NetworkWorld:
    """Build the configured network around existing controllers, which share the files in `store`."""
    from demi.targets.sdn.scl.coordination import coordinated, domains, switches
    from demi.targets.sdn.world import NetworkWorld

    topology = find_topology(config["topology"])
    policy = policy_of(config, topology)
    make = NetworkWorld
    if controllers[0].how == "processes":
        from demi.targets.sdn.process_world import ProcessNetworkWorld  # It needs Linux.

        make = ProcessNetworkWorld
    return make(
        topology,
        coordinated(config, controllers),
        timers=config["timers"],
        settle=settle_seconds(config),
        table_size=config["table_size"],
        handshake=config["handshake"],
        announce=config["announce"],
        store=store,
        switches=switches(config),
        domains=domains(config),
        places=config["places"],
        in_band=config["in_band"],
        real_hosts=has_real_hosts(config),
        forwards=policy.reach != frozenset(),
        exceptions=config["exceptions"],
        buffers=config["buffers"],
        demands_delivery=not policy.allows_drops,
    )


def _invariants(config: Config) -> Sequence[Invariant]:
    """Return the network and controller invariants that the configuration enables."""
    from demi.targets.sdn.check.controllers import controller_invariants
    from demi.targets.sdn.check.echoes import BroadcastEcho
    from demi.targets.sdn.check.invariants import PingsAnswered, Storm, pair_invariants
    from demi.targets.sdn.profile import pinged_pairs

    inside = [name for name in ("believes", "maps", "memory") if config[name]]
    if inside and (config["command"] or config["controller"] == "black-box"):
        raise TargetError(
            f"{inside[0]}: demi cannot inspect a controller that runs as a separate process",
            remedy="remove this option, or run an os-ken application in process",
        )
    topology = find_topology(config["topology"])
    policy = policy_of(config, topology)
    every: list[Invariant] = [PingsAnswered(policy)] if has_real_hosts(config) else []
    if config["headers"]:
        from demi.targets.sdn.check.all_headers import every_packet

        every.append(every_packet(policy))
    if config["failures"]:
        from demi.targets.sdn.resilience.real_tables import Resilience

        every.append(Resilience(policy, config["failures"]))
    if config["maps"]:
        from demi.targets.sdn.check.maps import ControllerMap

        every.append(ControllerMap(config["maps"]))
    watched = controller_invariants(config["probes"], config["believes"], config["memory"])
    if config["replay_orders"]:
        from demi.targets.sdn.check.orders import OrderIndependent
        from demi.targets.sdn.controllers.chosen import chosen

        alone = {**config, "controllers": 1}
        every.append(OrderIndependent(config["replay_orders"], lambda: chosen(alone, Store())[0]))
    if config["eventual"]:
        from demi.targets.sdn.check.eventual import eventual_invariants

        every += eventual_invariants()
    pairs = pair_invariants(policy, config["transient"], config["after"])
    if config["echoes"] or has_real_hosts(config):
        watched = [*watched, BroadcastEcho(config["echoes"], len(pinged_pairs(topology.hosts)))]
    return [*pairs, Storm(config["storm"]), *every, *watched]


def _profile(config: Config) -> Profile:
    """Return the fuzzing profile: which network events are generated, how many and how far apart."""
    from demi.targets.sdn.profile import (
        after_discovery,
        drawn_inputs,
        known_inputs,
        profile,
        read_inputs,
        with_real_hosts,
    )

    topology = find_topology(config["topology"])
    service = config["service"]
    datagrams = config["coordination"] != "none"
    known = known_inputs(topology, service, datagrams, has_real_hosts(config))
    inputs = read_inputs(drawn_inputs(config, known), known, topology.name)
    count = (config["count"],) * 2
    spacing = (0, config["spacing"])
    plain = profile(topology, inputs, count, spacing, service, datagrams)
    if not has_real_hosts(config):
        return after_discovery(plain) if waits_for_faucet(config) else plain
    # A ping is given up by a timer, which proves nothing if timers may overtake messages.
    pings = config["timers"] == "ordered" and policy_of(config, topology).reach != frozenset()
    return with_real_hosts(plain, topology, pings)


def _version(config: Config) -> str:
    """Return the version of the configured controller, for the trace header."""
    from demi.targets.sdn.controllers.chosen import version

    return version({**DEFAULTS, **config})


def _parts(config: Config) -> Parts | None:
    """Return the network parts that minimization may remove.

    Returns None if the controller is configured with the topology, which would then be out of date.
    """
    from demi.targets.sdn.controllers.chosen import is_told_of_network
    from demi.targets.sdn.smaller import parts

    return None if is_told_of_network(config) else parts(config)


def _drawing(config: Config, world: World, violation: Violation) -> Sequence[str]:
    """Draw the network as lines of text that explain a violation."""
    from demi.targets.sdn.drawing import draw

    return draw(config, world, violation)


def _simpler_inputs(inputs: Sequence[External]) -> Iterable[Sequence[External]]:
    """Yield simpler variants of the inputs, for the minimizer to try."""
    from demi.targets.sdn.smaller import simpler

    return simpler(inputs)


def _config_without_delay(config: Config) -> Config | None:
    """Return a configuration that reports violations without delay, or None if this one already does."""
    return {**config, "after": 0} if config["after"] else None


def _beyond(config: Config, violation: Violation) -> Config:
    """Return the settings under which an exception of the user's controller no longer ends a run."""
    from demi.targets.sdn.channels import FATAL

    error = violation.fingerprint.split("/")[1] if violation.invariant == CRASH else ""
    is_exception = error and error not in FATAL and not config["command"]
    if is_exception and has_real_hosts(config) and config["exceptions"] == "fail":
        return {"exceptions": "log"}
    return {}


def _pipeline(config: Config) -> str:
    """Choose the minimization pipeline.

    Proxies and agents never go quiet, so their runs need most events.
    """
    return "inputs" if config["coordination"] == "none" else "inputs-or-deviations"


TARGET = Target(
    name="sdn",
    doc="OpenFlow networks around real, unmodified controllers: loops, black holes, lost policies",
    make=_make,
    invariants=_invariants,
    profile=_profile,
    defaults=DEFAULTS,
    programs=("app", "variant", "options", "command", "configs"),
    allowed=ALLOWED,
    since={"hub_kill": False, "hosts": "plain", "model": 1},
    rules=("model",),
    bugs=BUGS,
    version=_version,
    pipeline=_pipeline,
    parts=_parts,
    simpler=_simpler_inputs,
    sooner=_config_without_delay,
    drawing=_drawing,
    beyond=_beyond,
)


def network_target(
    name: str, app: str | Path, *, flags: Sequence[str] = (), **settings: Any
) -> Target:
    """Return the target `sdn` for one application, with other defaults. Raises TargetError.

    Args:
        name: The name that traces record.
        app: The file of a Ryu or os-ken application, or POX's `pox.py`.
        flags: Further settings, each of which passes `--NAME` to the application if it is true.
        settings: Defaults for the settings of `sdn`, such as `topology="net.py"`.
    """
    path = Path(app).resolve()
    # The folder stays out of the settings, so that a trace replays in another checkout.
    defaults = configure(TARGET, "", {**settings, "app": path.name}) | dict.fromkeys(flags, False)

    def located(function: Callable[[Config], Any]) -> Callable[[Config], Any]:
        """Return a function of `sdn` that gets the application's full path and its flags."""

        def call(config: Config) -> Any:
            """Call the function with the settings that `sdn` needs."""
            options = [config["options"], *(f"--{flag}" for flag in flags if config[flag])]
            full = {"app": str(path.parent / config["app"]), "options": " ".join(options).strip()}
            return function({**config, **full})

        return call

    def parts(config: Config) -> Parts | None:
        """Return the removable parts, whose smaller configurations keep the short path."""
        from demi.targets.sdn import smaller

        return located(_parts)(config) and smaller.parts(config)

    return replace(
        TARGET,
        name=name,
        doc=f"an OpenFlow network around {path.name}",
        make=located(_make),
        invariants=located(_invariants),
        version=located(_version),
        parts=parts,
        defaults=defaults,
        bugs={},
        files=(str(path),),
    )
