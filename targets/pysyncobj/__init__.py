"""The target `pysyncobj`: a real Raft library from PyPI, unmodified and intercepted.

An installed release is the configuration, so a published defect is looked for in a release that has it and
its trace is replayed on one that has not.  What a crashed node has sent does not arrive here.

Nothing of the library is imported before a world is made.  Not here: how it is intercepted (`library.py`,
`world.py`).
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

BATCH = 2**16  # bytes, as in the library; traces of earlier releases name no other


def _make(config: Config) -> World:
    try:
        import pysyncobj  # noqa: F401
    except ImportError as error:
        raise TargetError("pysyncobj is not installed", remedy="pip install pysyncobj") from error
    from demi.targets.pysyncobj.world import PySyncObjWorld

    return PySyncObjWorld(config["nodes"], config["tick"], config.get("batch", BATCH))


def _invariants(config: Config) -> Sequence[Invariant]:
    from demi.targets.pysyncobj.invariants import invariants

    return invariants()


def _version(config: Config) -> str:
    try:
        return metadata.version("pysyncobj")
    except metadata.PackageNotFoundError:
        return ""


def _command(draw: Draw, names: Sequence[str], i: int) -> list[External]:
    return [External(Kind.INJECT, (names[draw(len(names))],), "command", {"value": i + 1})]


def _command_of(size: int) -> Callable[[Draw, Sequence[str], int], list[External]]:
    """A command that carries up to so many bytes."""

    def command(draw: Draw, names: Sequence[str], i: int) -> list[External]:
        (plain,) = _command(draw, names, i)
        return [replace(plain, args={"value": i + 1, "size": draw(size + 1)})]

    return command


def _crash(draw: Draw, names: Sequence[str], i: int) -> list[External]:
    node = (names[draw(len(names))],)
    return [External(Kind.CRASH, node), External(Kind.RESTART, node)]


def _link(draw: Draw, names: Sequence[str], one_way: bool) -> list[External]:
    a = draw(len(names))
    b = (a + 1 + draw(len(names) - 1)) % len(names)
    ends = (names[a], names[b]) if one_way else (names[min(a, b)], names[max(a, b)])
    return [External(kind, ends, one_way=one_way) for kind in (Kind.CUT, Kind.HEAL)]


def _cut(draw: Draw, names: Sequence[str], i: int) -> list[External]:
    return _link(draw, names, False)


def _stall(draw: Draw, names: Sequence[str], i: int) -> list[External]:
    return _link(draw, names, True)


def _profile(config: Config) -> Profile:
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
            "a follower takes the leader's commit index even if it is lower; in releases up to 0.3.11",
            {},
            "CommitMonotonic",
        ),
    },
    version=_version,
    code=("pysyncobj",),
)
