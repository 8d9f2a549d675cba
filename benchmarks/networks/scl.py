"""What holds of several controllers without coordination, by consensus, and by SCL (Panda et al., NSDI'17).

    python benchmarks/networks/scl.py

Three copies of an os-ken application are in charge of a diamond of four switches.  Each row is a course of
events; 20 s after the last one, the properties of `targets/sdn/check/eventual.py` are asked.  A cell names
those that are broken.  Controllers with even numbers hear of switches in the opposite order.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import cache

from rich.console import Console
from rich.table import Table

from demi.core.events import Event, External, Kind, number
from demi.core.invariant import initial_memories
from demi.core.target import configure
from demi.targets.sdn import TARGET, network
from demi.targets.sdn.check.eventual import eventual_invariants
from demi.targets.sdn.controllers.chosen import chosen
from demi.targets.sdn.controllers.interface import Controller
from demi.targets.sdn.store import Store
from demi.targets.sdn.world import NetworkWorld

WAYS = ("none", "rsm", "scl")
SETTINGS = {"app": "pairs", "topology": "ring:4 without h2,h4", "controllers": 3, "eventual": 20.0}
Course = Sequence[Sequence[External]]
"""Events; those of one group happen at once."""


def cut(a: str, b: str) -> External:
    """A link between two switches fails."""
    return External(Kind.CUT, (a, b))


def heal(a: str, b: str) -> External:
    """It is repaired."""
    return External(Kind.HEAL, (a, b))


def part(a: str, b: str) -> External:
    """A link of the control network fails."""
    return External(Kind.INJECT, (a, b), "part")


ALONE = [part(a, "c3") for a in ("c1", "c2")] + [part(a, "s3") for a in ("c1", "c2")]
ALONE += [part("c3", switch) for switch in ("s1", "s2", "s4")]
ROWS: dict[str, tuple[str, Course]] = {
    "all connected, a link fails and comes back": ("", [[cut("s1", "s2")], [heal("s1", "s2")]]),
    "c2 does not reach s1, whose link fails": ("", [[part("c2", "s1")], [cut("s1", "s2")]]),
    "c3 and s3 are alone, a link of s3 fails": ("", [ALONE, [cut("s2", "s3")]]),
    "tables depend on the order of events": (
        "--order heard",
        [[cut("s2", "s3"), cut("s3", "s4")], [heal("s2", "s3"), heal("s3", "s4")]],
    ),
}


@cache
def copies(options: str) -> Sequence[Controller]:
    """Three controllers; each run starts them anew."""
    return chosen(configure(TARGET, "none", {**SETTINGS, "options": options}), Store())


def broken(way: str, options: str, course: Course) -> list[str]:
    """The properties that do not hold after a course of events."""
    settings = {**SETTINGS, "coordination": way, "options": options}
    world = network(configure(TARGET, "none", settings), copies(options), Store())
    world.reset(1)
    invariants = eventual_invariants()
    memory, found = initial_memories(invariants), []
    for group in ([], *course):
        for event in world.offer(number(group)):
            assert world.step(event).enabled
        while world.enabled():
            failure = world.take(_next(world)).failure
            assert failure is None, failure
            found = []
            for at, one in enumerate(invariants):
                memory[at], detail = one.check(world.observe(), memory[at])
                found += [one.name] if detail is not None else []
    return found


def _next(world: NetworkWorld) -> Event:
    """The first event; of deliveries to a controller with an even number, the last."""
    first, *others = world.enabled()
    if first[0] != Kind.DELIVER or first[1] not in range(1, len(world.controllers), 2):
        return first
    return [first, *(event for event in others if event[:2] == first[:2])][-1]


def main() -> None:
    """Print the table."""
    table = Table("what happens", *WAYS)
    for name, (options, course) in ROWS.items():
        cells = [", ".join(broken(way, options, course)) or "holds" for way in WAYS]
        table.add_row(name, *cells)
    Console().print(table)


if __name__ == "__main__":
    main()
