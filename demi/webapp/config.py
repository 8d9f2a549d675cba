"""Node names and settings that all backends of the web test share."""

from collections.abc import Mapping

from demi.racing.rules import COMMON_RULES, STRICT_RULES

API = "api"
"""The node of the application."""
CLIENTS = ("c1", "c2", "c3")
"""The nodes that send requests. The first one also sends the setup requests and the final reads."""
FIRST = "first"
AT_ONCE = "at once"
THEN = "then"
"""The parts of a scenario, as the inputs of stored traces name them."""
FAULT = "fault"
"""The key of a request that names what is done to it; see `faults.py`."""
SETTINGS = {"login": "", "skip": "", "api": "", "setup": "", "rules": COMMON_RULES}
"""The settings of every web target, with their defaults."""
WITH = "with"
WORKER = "worker"
SETUP = "setup"
ENV = "env"
OPTIONAL_SETTINGS = ("header", "host", WITH, WORKER, ENV)
"""Further settings. A configuration has them only if the user gave them."""

RULES = "rules"
"""The setting that says by which rules a run is executed and checked, so that old traces replay."""
SINCE = {RULES: STRICT_RULES, SETUP: ""}
"""The values of the settings that older traces lack."""


def lines_of_setting(config: Mapping[str, object], name: str) -> tuple[str, ...]:
    """Return the values of an option that may be repeated; the command line joins them with newlines."""
    return tuple(line.strip() for line in str(config.get(name, "")).splitlines() if line.strip())
