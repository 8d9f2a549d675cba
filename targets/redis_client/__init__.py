"""The `redis_client` target: unmodified asyncio redis-py against the small server in `server.py`.

It shows a read-modify-write losing an update when two connections are involved.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

from demi.core.errors import TargetError
from demi.core.events import External, Kind
from demi.core.invariant import Detail, Invariant, StateInvariant, View
from demi.core.target import Bug, Choice, Config, Profile, Target
from demi.core.world import World

if TYPE_CHECKING:
    from demi.interpose.asyncio.host import Host

Draw = Callable[[int], int]
CLIENTS_MAX = 20


class SeenServer(NamedTuple):
    """The observed state of the server: the value of the counter."""

    counter: int


class SeenClient(NamedTuple):
    """The observed state of a client: how many of its increments were acknowledged."""

    done: int


class Adder:
    """A client that increments a counter in Redis, atomically or by GET and SET."""

    def __init__(self, redis: Any, atomic: bool) -> None:
        self.redis = redis
        self.done = 0
        self._atomic = atomic

    async def add(self) -> None:
        """Increment the counter once."""
        if self._atomic:
            await self.redis.incr("counter")
        else:
            value = int(await self.redis.get("counter") or 0)
            await self.redis.set("counter", value + 1)
        self.done += 1


def make(config: Config) -> World:
    """Build a world with one server and several clients. Raises TargetError if redis-py is missing."""
    if not 1 <= config["clients"] <= CLIENTS_MAX:
        raise TargetError(f"redis_client needs 1 to {CLIENTS_MAX} clients, not {config['clients']}")
    try:
        from redis.asyncio import Redis
    except ImportError as error:
        raise TargetError("redis is not installed", remedy="pip install redis") from error
    from demi.interpose.asyncio.host import Service
    from demi.interpose.asyncio.world import AsyncioWorld
    from demi.targets.redis_client import server

    async def redis(host: Host) -> None:
        """Start the in-memory Redis server on its host."""
        host.state = server.Store()
        await server.serve(host.state)

    async def client(host: Host) -> None:
        """Create a client with its own connection pool on its host."""
        host.state = Adder(Redis(host="redis", port=server.PORT, protocol=2), config["atomic"])

    async def add(host: Host, args: Any) -> None:
        """Make this host's client increment the counter."""
        await host.state.add()

    clients = [f"c{i + 1}" for i in range(config["clients"])]
    return AsyncioWorld(
        {
            "redis": Service(
                redis, lambda store: SeenServer(int(store.values.get(b"counter", b"0")))
            ),
            **{name: Service(client, lambda adder: SeenClient(adder.done)) for name in clients},
        },
        inputs={"add": add},
        timers=config["timers"],
        packages=("redis", "demi.targets.redis_client"),
    )


def _lost_update(view: View) -> Detail | None:
    """Report a violation if the counter is lower than the number of acknowledged increments."""
    seen = [view.state(node) for node in range(len(view.names))]
    done = sum(observed.done for observed in seen if isinstance(observed, SeenClient))
    for client in seen:
        if isinstance(client, SeenServer) and client.counter < done:
            return Detail(
                ("redis",), f"{done} additions were acknowledged, the counter is {client.counter}"
            )
    return None


def invariants(config: Config) -> Sequence[Invariant]:
    """Return the invariant that no acknowledged increment is lost."""
    return (
        StateInvariant("NoLostUpdate", "an acknowledged addition is in the counter", _lost_update),
    )


def _add(draw: Draw, names: Sequence[str], i: int) -> list[External]:
    """Generate an increment by a random client."""
    return [External(Kind.INJECT, (names[1 + draw(len(names) - 1)],), "add")]


TARGET = Target(
    name="redis_client",
    doc="unmodified redis-py with its connection pool against a small redis in memory",
    make=make,
    invariants=invariants,
    profile=lambda config: Profile(choices=(Choice("add", 1.0, _add),), items=(2, 4), steps=300),
    defaults={"clients": 2, "atomic": False, "timers": "bounded(0.25)"},
    bugs={
        "lost-update": Bug(
            "lost-update", "two clients read, then both write", {"atomic": False}, "NoLostUpdate"
        )
    },
)
