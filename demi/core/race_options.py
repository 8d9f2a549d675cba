"""The `--demi-races-*` options, which pytest and Django's test command share."""

from typing import Any

RACE_OPTIONS: dict[str, dict[str, Any]] = {
    "--demi-races-runs": {
        "type": int,
        "metavar": "N",
        "help": "The most concurrent runs for each request of a test.",
    },
    "--demi-races-exhaustive": {
        "action": "store_true",
        "help": "Try every order of conflicting statements, not only those with one preemption.",
    },
    "--demi-races-host": {
        "action": "append",
        "metavar": "HOST",
        "help": "Allow copies on this database server although it is not local; repeatable.",
    },
    "--demi-races-baseline": {
        "action": "store_true",
        "help": "Add today's findings to demi-baseline.toml, so that later runs fail only on new ones.",
    },
    "--demi-races-since": {
        "metavar": "REF",
        "help": "Race only the requests that run a file which has changed since this git reference.",
    },
    "--demi-races-without": {
        "action": "append",
        "metavar": "CHECKS",
        "help": "Leave out some of faults, tasks and clients, separated by commas.",
    },
}
"""The arguments of `add_argument` for each option."""
