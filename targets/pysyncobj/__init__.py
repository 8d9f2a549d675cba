"""The `pysyncobj` target: an unmodified Raft library from PyPI.

The installed release is what gets tested, so a trace of a bug found in one release can be replayed on a
fixed one. Messages from a crashed node are not delivered. The library is imported only when a world is
built.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from importlib import metadata

from demi.core.errors import TargetError
from demi.core.events import External, Kind
from demi.core.invariant import Invariant
from demi.core.target import Bug, Choice, Config, Profile, Target
from demi.core.world import World

Draw = Callable[[int], int]
_WEIGHTS = {"!tick": 0.6, "!election": 0.06, "crash": 0.2, "cut": 0.2, "restart": 0.3, "heal": 0.3}

BATCH = 2**16  # bytes, as in the library


def _make(config: Config) -> World:
    """Build the world of PySyncObj nodes. Raises TargetError if the library is not installed."""
    try:
        import pysyncobj  # noqa: F401
    except ImportError as error:
        raise TargetError("pysyncobj is not installed", remedy="pip install pysyncobj") from error
    from demi.targets.pysyncobj.world import PySyncObjWorld

    return PySyncObjWorld(config["nodes"], config["tick"], config.get("batch", BATCH))


def _invariants(config: Config) -> Sequence[Invariant]:
    """Return the Raft invariants and the one on the commit index."""
    from demi.targets.pysyncobj.invariants import invariants

    return invariants()


def _version(config: Config) -> str:
    """Return the installed version of pysyncobj, or ""."""
    try:
        return metadata.version("pysyncobj")
    except metadata.PackageNotFoundError:
        return ""


def _command(draw: Draw, names: Sequence[str], i: int) -> list[External]:
    """Generate the `i`-th client command, for a random node."""
    return [External(Kind.INJECT, (names[draw(len(names))],), "command", {"value": i + 1})]


def _command_of(size: int) -> Callable[[Draw, Sequence[str], int], list[External]]:
    """Return a generator of commands with a random payload of up to `size` bytes."""

    def command(draw: Draw, names: Sequence[str], i: int) -> list[External]:
        """Generate a client command with a payload of random size."""
        (plain,) = _command(draw, names, i)
        return [replace(plain, args={"value": i + 1, "size": draw(size + 1)})]

    return command


def _crash(draw: Draw, names: Sequence[str], i: int) -> list[External]:
    """Generate the crash of a random node, and its restart."""
    node = (names[draw(len(names))],)
    return [External(Kind.CRASH, node), External(Kind.RESTART, node)]


def _link(draw: Draw, names: Sequence[str], one_way: bool) -> list[External]:
    """Generate the cut and the healing of a random link, in one or both directions."""
    a = draw(len(names))
    b = (a + 1 + draw(len(names) - 1)) % len(names)
    ends = (names[a], names[b]) if one_way else (names[min(a, b)], names[max(a, b)])
    return [External(kind, ends, one_way=one_way) for kind in (Kind.CUT, Kind.HEAL)]


def _cut(draw: Draw, names: Sequence[str], i: int) -> list[External]:
    """Generate a partition between two random nodes, and its healing."""
    return _link(draw, names, False)


def _stall(draw: Draw, names: Sequence[str], i: int) -> list[External]:
    """Generate a temporary stall of one direction of a random link."""
    return _link(draw, names, True)


def _profile(config: Config) -> Profile:
    """Return the fuzzing profile: client commands, crashes, partitions and stalls."""
    links, size = config["nodes"] > 1, config.get("size", 0)
    return Profile(
        choices=(
            Choice("command", 3.0, _command_of(size) if size else _command),
            Choice("crash", 2.0, _crash),
            *((Choice("cut", 0.6, _cut), Choice("stall", 0.3, _stall)) if links else ()),
        ),
        items=(10, 40),
        spacing=(0, 25),
        steps=600,
        weights=_WEIGHTS,
    )


TARGET = Target(
    name="pysyncobj",
    doc="PySyncObj, a Raft library in Python: unmodified nodes on virtual clocks and journals",
    make=_make,
    invariants=_invariants,
    profile=_profile,
    defaults={"nodes": 3, "tick": 0.12, "size": 0, "batch": BATCH},
    bugs={
        "84": Bug(
            "84",
            "a vote is forgotten in a crash, so a term gets two leaders; in releases up to 0.3.15",
            {},
            "ElectionSafety",
        ),
        "166": Bug(
            "166",
            (
                "a follower adopts the leader's commit index even if it is lower; in releases up "
                "to 0.3.11"
            ),
            {},
            "CommitMonotonic",
        ),
    },
    version=_version,
    code=("pysyncobj",),
)
