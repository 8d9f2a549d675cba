"""Describe where a run comes from, for the heading of a view, a page or a report.

A header holds whatever a replay needs. For a race of a project's tests most of that is bookkeeping: its
network, timers and seed are the same in every trace, and its settings only lead back to two requests.
"""

from __future__ import annotations

from typing import Any

from demi.trace.model import RunHeader

PYTEST_RACES = "pytest-races"
COMMAND_RACES = "command-races"
"""The names of the targets of `demi races`, whose settings are those of `webapp.scenes.pair`."""
WEB_SETTINGS = frozenset({"login", "skip", "api"})
"""The settings by which a trace of generated requests is recognized."""
RULES = "rules"
"""The setting of such a trace that holds the version of demi's own rules."""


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
