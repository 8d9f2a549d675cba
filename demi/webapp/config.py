"""Node names and settings that all backends of the web test share."""

from collections.abc import Mapping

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
RULES = "rules"
"""The setting in which a trace states the version of the rules by which its race was run and graded."""
GENERATED_REQUEST_RULES = 5
TEST_REQUEST_RULES = 6
"""Today's versions, for generated requests and for those of a project's tests. No code branches on them.

Give one of them the next unused number with each change that can make a recorded race replay differently.
"""
SETTINGS = {"login": "", "skip": "", "api": "", "setup": "", RULES: GENERATED_REQUEST_RULES}
"""The settings of every web target, with their defaults."""
WITH = "with"
WORKER = "worker"
SETUP = "setup"
ENV = "env"
OPTIONAL_SETTINGS = ("header", "host", WITH, WORKER, ENV)
"""Further settings. A configuration has them only if the user gave them."""

UNGRADED = "ungraded runs"
"""A key of a configuration that is no setting: the application runs without a `GradedRun`, so its requests
draw from one random stream, and no outside service is stubbed."""
SINCE = {RULES: 1, SETUP: ""}
"""What a trace means that lacks one of these settings."""


def lines_of_setting(config: Mapping[str, object], name: str) -> tuple[str, ...]:
    """Return the values of an option that may be repeated; the command line joins them with newlines."""
    return tuple(line.strip() for line in str(config.get(name, "")).splitlines() if line.strip())
