"""How long it takes to decide who reaches whom through boxes, beside published times for the same questions.

    python benchmarks/networks/boxes.py

CPU seconds of the decision, with the network built and its tables installed; one core, the best of three.
`VMN` are the times that are recorded in the repository of Panda et al. (NSDI'17), measured with the z3 of
2014 to 2016 on other machines, without and with slices.
"""

from __future__ import annotations

import time

from rich.console import Console
from rich.table import Table

from demi.core.target import configure
from demi.targets.sdn.boxes import TARGET
from demi.targets.sdn.boxes.decision import decide
from demi.targets.sdn.boxes.saturation import Saturation
from demi.targets.sdn.boxes.world import BoxWorld

HOSTS = {  # hosts behind a firewall -> seconds of VMN
    5: "0.40",
    7: "2.3",
    9: "21",
    10: "100",
    11: "640",
    12: "none",
    32: "3.2 (slices)",
    100: "-",
    1000: "-",
}
ROW = {1: "0.25", 8: "1.96", 16: "15", 20: "46", 23: "85.9"}  # firewalls in a row
REPEAT = 3


def measured(topology: str) -> tuple[float, float]:
    """Seconds: of the decision, and with every host by itself in place of two of each kind."""
    config = configure(TARGET, "", {"topology": topology})
    best = (float("inf"), float("inf"))
    for _ in range(REPEAT):
        began = time.process_time()
        world = TARGET.make(config)
        assert isinstance(world, BoxWorld)
        assert not decide(config, world).proposals
        decided = time.process_time()
        alone = float("inf")
        if len(world.plan.topology.hosts) <= 200:
            Saturation(world.plan, world.wiring).run(world.plan.topology.hosts)
            alone = time.process_time() - decided
        best = (min(best[0], decided - began), min(best[1], alone))
    return best


def main() -> None:
    table = Table("question", "decided s", "every host by itself s", "VMN s")
    for count, published in HOSTS.items():
        table.add_row(f"{count} hosts, 2 firewalls", *_said(f"office:{count}"), published)
    for count, published in ROW.items():
        table.add_row(f"{count} firewalls in a row", *_said(f"chain:{count}"), published)
    Console(width=110).print(table)


def _said(topology: str) -> list[str]:
    return ["-" if took == float("inf") else f"{took:.3f}" for took in measured(topology)]


if __name__ == "__main__":
    main()
