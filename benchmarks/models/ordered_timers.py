"""Count the executions of `demi explore` under ordered timers, with and without commuting deliveries.

    python benchmarks/models/ordered_timers.py

The first figure is that of naive enumeration, which equals DPOR's under the first rules of exploration.
"""

from __future__ import annotations

import sys
import tempfile
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[2]))

from demi.core.events import External, Kind
from tests.dpor import ordered_programs as programs

MOST = 2_000
RELAY: programs.Rules = {
    "n1": {"start": [["send", node, label] for node in ("n2", "n3") for label in "aa"]},
    "n2": {"a": [["send", "n1", "c"]]},
    "n3": {"a": [["send", "n1", "d"]]},
}
"""One node asks two others twice, and each answers."""


def main() -> None:
    request = [External(Kind.INJECT, ("h2",), "arp", {"to": "h1"})]
    with tempfile.TemporaryDirectory() as folder:
        cases = {
            "sdn": (programs.network_world("line:3"), request),
            "threads": (programs.threads_world(Path(folder), RELAY), []),
            "processes": (programs.processes_world(Path(folder), RELAY), []),
        }
        for name in sys.argv[1:] or cases:
            before = programs.outcomes(*cases[name], "naive", MOST)
            after = programs.outcomes(*cases[name], "source")
            same = before.outcomes == after.outcomes
            print(
                name,
                before.executions or f"over {MOST}",
                after.executions,
                f"same outcomes: {same}",
            )


if __name__ == "__main__":
    main()
