"""What follows from the settings of a network when the controller is the user's own."""

from __future__ import annotations

from dataclasses import replace

from demi.core.target import Config
from demi.targets.sdn.check.policy import Policy, find_policy
from demi.targets.sdn.network.topology import Topology

MODEL = 2
"""The version of the simulated network. Version 1 knows neither OpenFlow 1.0 nor port-mods."""
SETTLE_SECONDS = 12.0
"""Enough for two rounds of the link discovery of Ryu and POX, and for POX to notice a lost link."""


def has_real_hosts(config: Config) -> bool:
    """Return whether hosts use ARP, ping and TCP. By default they do unless the application is built in."""
    if config["hosts"] != "auto":
        return bool(config["hosts"] == "real")
    return bool(config["command"] or config["app"].endswith(".py"))


def settle_seconds(config: Config) -> float:
    """Return the virtual seconds that may pass at the start and after each input."""
    is_virtual = not config["command"] and config["controller"] == "in-process"
    usual = SETTLE_SECONDS if has_real_hosts(config) and is_virtual else 0.0
    return float(max(config["settle"] or usual, config["eventual"]))


def policy_of(config: Config, topology: Topology) -> Policy:
    """Return the configured policy. Among real hosts, a missing one allows deliberate drops."""
    if "policy" not in config:  # A target of the user's own has built the network.
        return find_policy("", topology)
    policy = find_policy(config["policy"], topology)
    return replace(policy, allows_drops=has_real_hosts(config) and not config["policy"])
