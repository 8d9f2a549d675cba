"""The `--demi-races-*` options, which pytest and Django's runner both take.

Every pytest in an environment with demi loads this module, so it imports nothing of demi.
"""

from __future__ import annotations

from typing import Any

RACE_ARGUMENTS: dict[str, dict[str, Any]] = {
    "--demi-races-runs": {
        "type": int,
        "metavar": "N",
        "help": "The most concurrent runs for each request of a test.",
    },
    "--demi-races-max-time": {
        "metavar": "TIME",
        "help": "The most time that racing adds to the tests: 30s, 2m or 1h.",
    },
    "--demi-races-shard": {
        "metavar": "I/N",
        "help": "Race only the operations of machine I of N.",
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
        "help": "Race only the requests whose code has changed since this git reference.",
    },
    "--demi-races-skip": {
        "metavar": "PATTERN",
        "help": "Never repeat the requests whose method and path match this regular expression.",
    },
    "--demi-races-without": {
        "action": "append",
        "metavar": "CHECKS",
        "help": "Leave out some of faults, tasks and clients, separated by commas.",
    },
    "--demi-save": {"metavar": "DIR", "help": "The directory for traces [traces]."},
    "--demi-profile": {
        "metavar": "NAME",
        "default": "",
        "help": "Use the settings of [tool.demi.profiles.NAME].",
    },
    "--demi-strict": {
        "action": "store_true",
        "default": None,
        "help": "Let possible violations and notes fail a test, too.",
    },
}
"""For each option, the keyword arguments of argparse's `add_argument`."""
