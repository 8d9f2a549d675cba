"""The fuzzing profile of each Raft case study: DEMi's published setup, with our own event weights.

The paper gives the bootstrap, the number of commands, the step limit and the strategy. Three studies
also wait for a leader, use fewer election timers and force an election after the first commit.

The weights make heartbeats rare, since a repeating timer would crowd out deliveries, and slow down the
messages that a study needs delayed. With equal weights, nodes would hold elections forever.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field

from demi.core.events import External, Item, Kind, Nudge, Wait
from demi.core.target import Choice, Config, Profile
from demi.targets.raft.smaller import names_of

TIMERS = {"!election": 0.3, "!heartbeat": 0.1}


@dataclass(frozen=True, slots=True)
class Study:
    """The fuzzing setup of one case study.

    Attributes:
        led: Whether to wait for a leader first, and force an election after the first commit.
        spacing: The range of steps between commands; (0, 0) offers all at once.
    """

    clients: int = 100
    led: bool = False
    spacing: tuple[int, int] = (0, 0)
    steps: int = 3000
    strategy: str = "srcdstfifo"
    weights: Mapping[str, float] = field(default_factory=lambda: TIMERS)


STUDIES = {
    "raft-56": Study(
        weights={
            "!election": 0.003,
            "!heartbeat": 0.01,
            "BeginElection": 0.003,
            "RequestVote": 0.03,
            "client": 0.03,
        }
    ),
    "raft-58a": Study(
        led=True,
        spacing=(1, 10),
        weights={
            "!election": 0.1,
            "!heartbeat": 0.5,
            "AppendEntries": 0.3,
            "ElectedAsLeader": 0.05,
        },
    ),
    "raft-58b": Study(clients=200, spacing=(1, 20)),
    "raft-42": Study(clients=200, led=True, weights={**TIMERS, "client": 0.3}),
    "raft-66": Study(
        clients=60,
        led=True,
        steps=1000,
        strategy="random",
        weights={"!election": 0.1, "!heartbeat": 0.1, "BeginElection": 0.1},
    ),
}
STUDIES["raft-42-max"] = STUDIES["raft-42"]
STUDIES["fixed"] = Study(led=True)


def client(draw: Callable[[int], int], names: Sequence[str], i: int) -> Sequence[External]:
    """Generate the `i`-th client command, for a random node."""
    return (External(Kind.INJECT, (names[draw(len(names))],), "client", {"cmd": f"c{i + 1}"}),)


def profile(config: Config) -> Profile:
    """Return the fuzzing profile of the configured variant's case study."""
    study = STUDIES.get(config["variant"], Study())
    names = names_of(config)
    prefix: list[Item] = [External(Kind.INJECT, (name,), "bootstrap") for name in names]
    postfix: list[Item] = []
    if study.led:
        prefix.append(Wait(steps=500, condition="leader"))
        postfix = [Wait(steps=1000, condition="commit"), Nudge("rival")]
    return Profile(
        prefix=tuple(prefix),
        choices=(Choice("client", 1.0, client),),
        items=(study.clients, study.clients),
        spacing=study.spacing,
        postfix=tuple(postfix),
        steps=study.steps,
        weights=study.weights,
        strategy=study.strategy,
    )
