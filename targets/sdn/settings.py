"""What follows from the settings of a network when the controller is the user's own."""

from __future__ import annotations

from dataclasses import replace

from demi.core.target import Config
from demi.targets.sdn.check.policy import Policy, find_policy
from demi.targets.sdn.network.topology import Topology, find_topology

MODEL = 6
"""The version of the simulated network, which traces state in the setting `model`. Increase it with each
change that a controller or an invariant can observe."""
SETTLE_SECONDS = 12.0
"""Enough for two rounds of the link discovery of Ryu and POX, and for POX to notice a lost link."""
FAUCET = "faucet"
YAML = (".yaml", ".yml")
FAUCET_SETTLE_SECONDS = 30.0
"""faucet forwards between switches only once it has probed their links."""


def is_faucet(config: Config) -> bool:
    """Return whether the application is faucet, with a generated configuration or the user's."""
    return bool(config["app"] == FAUCET or config["app"].endswith(YAML))


def waits_for_faucet(config: Config) -> bool:
    """Return whether faucet gets time to find its links."""
    return bool(is_faucet(config) and find_topology(config["topology"]).links)


def has_real_hosts(config: Config) -> bool:
    """Return whether hosts use ARP, ping and TCP. By default they do unless the application is built in."""
    if config["hosts"] != "auto":
        return bool(config["hosts"] == "real")
    return bool(config["command"] or config["app"].endswith(".py"))


def wants_machine(config: Config) -> bool:
    """Return whether the controller is a command that is meant to run on the simulated machine."""
    return bool(config["command"]) and config["controller"] == "in-process"


def find_machine_obstacle() -> str:
    """Return why no command can run on the simulated machine here, or an empty string."""
    from demi.interpose.processes.programs.launch import missing  # Few searches need it.

    return missing()[0]


def has_virtual_time(config: Config) -> bool:
    """Return whether the controller runs inside demi or on the simulated machine, and not as a black box."""
    if config["command"]:
        return wants_machine(config) and not find_machine_obstacle()
    return bool(config["controller"] == "in-process")


def settle_seconds(config: Config) -> float:
    """Return the virtual seconds that may pass at the start and after each input."""
    is_virtual = has_virtual_time(config)
    usual = SETTLE_SECONDS if has_real_hosts(config) and is_virtual else 0.0
    if is_virtual and waits_for_faucet(config):
        usual = FAUCET_SETTLE_SECONDS
    return float(max(config["settle"] or usual, config["eventual"]))


def policy_of(config: Config, topology: Topology) -> Policy:
    """Return the configured policy. Among real hosts, a missing one allows deliberate drops."""
    if "policy" not in config:  # A target of the user's own has built the network.
        return find_policy("", topology)
    policy = find_policy(config["policy"], topology)
    return replace(policy, allows_drops=has_real_hosts(config) and not config["policy"])
