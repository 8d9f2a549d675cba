"""The `raftos` target: an unmodified asyncio Raft library from PyPI (0.2.6), over UDP.

The library keeps its leader in a class attribute, so each node gets its own copy of the package. Its
known bugs are that votes count whatever their term (`stale-vote`), and that a restarted node forgets
its vote (`vote-lost`). Messages may be reordered, and files are in memory.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from importlib import metadata
from typing import TYPE_CHECKING, Any

from demi.core.errors import TargetError
from demi.core.events import External, Kind
from demi.core.invariant import Invariant
from demi.core.target import Bug, Choice, Config, Profile, Target
from demi.core.world import World

if TYPE_CHECKING:
    from demi.interpose.asyncio.host import Host

Draw = Callable[[int], int]
NODES_MAX = 9


def make(config: Config) -> World:
    """Build a world of raftos nodes. Raises TargetError if raftos is missing or `nodes` is invalid."""
    if not 1 <= config["nodes"] <= NODES_MAX:
        raise TargetError(f"raftos needs 1 to {NODES_MAX} nodes, not {config['nodes']}")
    try:
        metadata.version("raftos")
    except metadata.PackageNotFoundError as error:
        raise TargetError(
            "raftos is not installed", remedy="pip install --no-deps raftos"
        ) from error
    from demi.interpose.asyncio.host import Service
    from demi.interpose.asyncio.world import AsyncioWorld
    from demi.targets.raftos import compat, observe

    names = [f"n{i + 1}" for i in range(config["nodes"])]

    async def main(host: Host) -> None:
        """Start a raftos node on its host, and keep it running."""
        compat.after_import(host)
        host.state = await compat.start(host, names)
        await host.loop.create_future()  # a node runs until it crashes

    return AsyncioWorld(
        {name: Service(main, observe.seen) for name in names},
        inputs={"set": _set},
        codec=observe.CODEC,
        timers=config["timers"],
        life=1e9,
        isolate=("raftos",),
        prepare=compat.before_import,
    )


async def _set(host: Host, args: Any) -> None:
    """Set a replicated value as a client of this node, which fails unless it is the leader."""
    raftos = host.module("raftos")
    await raftos.Replicated(args["name"]).set(args["value"])


def invariants(config: Config) -> Sequence[Invariant]:
    """Return Raft's Election Safety and Log Matching invariants."""
    from demi.targets.raft.invariants import raft_invariants

    return raft_invariants("ElectionSafety", "LogMatching")


def _input(draw: Draw, names: Sequence[str], i: int) -> list[External]:
    """Generate the `i`-th client write, for a random node."""
    return [External(Kind.INJECT, (names[draw(len(names))],), "set", {"name": "x", "value": i + 1})]


def _crash(draw: Draw, names: Sequence[str], i: int) -> list[External]:
    """Generate the crash of a random node, and its restart."""
    node = (names[draw(len(names))],)
    return [External(Kind.CRASH, node), External(Kind.RESTART, node)]


def profile(config: Config) -> Profile:
    """Return the fuzzing profile: client writes and, if configured, crashes."""
    crash = (Choice("crash", 1.0, _crash),) if config["crashes"] else ()
    return Profile(
        choices=(Choice("set", 2.0, _input), *crash),
        items=(0, 4),
        spacing=(5, 40),
        steps=300,
        weights={"crash": 0.3, "restart": 0.3},
    )


TARGET = Target(
    name="raftos",
    doc="raftos, a Raft library for asyncio: unmodified nodes over UDP",
    make=make,
    invariants=invariants,
    profile=profile,
    defaults={"nodes": 3, "timers": "bounded(1.0)", "crashes": False},
    bugs={
        "stale-vote": Bug(
            "stale-vote",
            "a vote for an older term counts in a newer one",
            {"timers": "free"},
            "ElectionSafety",
        ),
        "vote-lost": Bug(
            "vote-lost",
            "a node forgets its vote when it starts again",
            {"timers": "free", "crashes": True},
            "ElectionSafety",
        ),
    },
    version=lambda config: _version(),
    code=("raftos",),
)


def _version() -> str:
    """Return the installed version of raftos, or ""."""
    try:
        return metadata.version("raftos")
    except metadata.PackageNotFoundError:
        return ""
