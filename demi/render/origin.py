"""Describe where a run comes from, for the heading of a view, a page or a report.

A header holds whatever a replay needs. For a race of a project's tests most of that is bookkeeping: its
network, timers and seed are the same in every trace, and its settings only lead back to two requests.
"""

from __future__ import annotations

from typing import Any

from demi.core.formatting import plural
from demi.render.cells import brief
from demi.trace.model import MINIMIZED, RECORDING, RunHeader

PYTEST_RACES = "pytest-races"
COMMAND_RACES = "command-races"
"""The names of the targets of `demi races`, whose settings are those of `webapp.scenes.pair`."""
WEB_SETTINGS = frozenset({"login", "skip", "api"})
"""The settings by which a trace of generated requests is recognized."""
RULES = "rules"
"""The setting of such a trace that holds the version of demi's own rules."""
SETTING_CELLS = 40
_UNLISTED_SETTINGS = "network", "lossy", "timers", "workload_version"
"""`describe_run` tells the first three, and the last is the version of demi's own rules."""
_ORDERED_NETWORKS = "fifo", "streams"
_NETWORKS = {
    "fifo": "each link keeps the order of its messages",
    "streams": "each connection keeps the order of its messages",
    "bag": "messages may be reordered",
    "causal": "messages arrive in causal order",
    "mailbox": "each node gets its messages in the order of sending",
}
_ORDERED_TIMERS = "ordered"


def is_race_of_tests(header: RunHeader) -> bool:
    """Return whether `demi races` has recorded the run."""
    return header.target in (PYTEST_RACES, COMMAND_RACES)


def describe_requests(header: RunHeader) -> str:
    """Return a sentence, not escaped yet, that says which requests a race of tests consists of."""
    config = header.config
    test, partner_test = config.get("test"), config.get("partner_test")
    number, partner_number = config.get("request"), config.get("partner_request")

    def name(number: object, test: object) -> str:
        # A command's tests have no names, so demi describes each request in place of its test.
        return str(test) if header.target == COMMAND_RACES else f"request {number} of {test}"

    first = f"A is {name(number, test)}"
    if repeats := config.get("repeats"):
        first += f", after {repeats} earlier {'copy' if repeats == 1 else 'copies'}"
    if config.get("fault"):
        return f"{first}."  # B is then its retry or its job, which the violation names.
    if partner_test != test:
        second = name(partner_number, partner_test)
    else:
        second = "the same" if partner_number == number else f"request {partner_number}"
    if client := config.get("second_client"):
        second += ", in another session" if client == "session" else ", from another user"
    elif config.get("partner_credentials"):
        second += ", from another user"
    return f"{first}, and B is {second}."


def user_settings(header: RunHeader) -> dict[str, Any]:
    """Return the settings that a user has chosen or could choose."""
    if is_race_of_tests(header):
        return {}
    is_web = header.config.keys() >= WEB_SETTINGS
    return {key: value for key, value in header.settings.items() if not (is_web and key == RULES)}


def describe_run(header: RunHeader) -> list[str]:
    """Return the phrases, not escaped yet, that say what was run and what its network and timers may do."""
    if is_race_of_tests(header):
        return [describe_requests(header)]
    phrases = [
        f"{header.target} {header.target_version}".strip(),
        plural(len(header.nodes), "node"),
    ]
    if RECORDING in header.extra:
        return [*phrases, f"recorded by another tool ({header.extra[RECORDING]})"]
    phrases.append(f"seed {header.seed}")
    return phrases + describe_models(header.network, header.lossy, header.timers, is_brief=True)


def describe_models(network: str, lossy: bool, timers: str, *, is_brief: bool = False) -> list[str]:
    """Return what a network model and a timer policy allow. `is_brief` leaves out that they keep an order."""
    phrases = []
    if not (is_brief and network in _ORDERED_NETWORKS):
        phrases.append(_NETWORKS.get(network, f"network {network}"))
    if lossy:
        phrases.append("messages may be lost")
    if timers != _ORDERED_TIMERS:
        phrases.append("timers may overtake messages")
    elif not is_brief:
        phrases.append("timers wait for all messages")
    return phrases


def list_settings(header: RunHeader) -> list[str]:
    """Return the settings that are switched on, not escaped yet."""
    return [
        key if value is True else f"{key}={brief(value, SETTING_CELLS)}"
        for key, value in user_settings(header).items()
        if key not in _UNLISTED_SETTINGS and value not in (False, None, "", [])
    ]


def name_models(header: RunHeader) -> str:
    """Return the names of a run's network model, timer policy and strategy, which `--verbose` shows."""
    names = [
        f"network {header.network}{' lossy' if header.lossy else ''}",
        f"timers {header.timers}",
    ]
    if header.strategy not in ("", MINIMIZED):
        names.append(f"strategy {header.strategy}")
    names += [f"weight of {name} {weight:.2g}" for name, weight in header.weights.items()]
    return ", ".join(names)
