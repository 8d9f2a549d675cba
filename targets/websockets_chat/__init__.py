"""The `websockets_chat` target: a chat on unmodified `websockets` that subscribes its members too late.

A line sent between a member's `history` and `ready` messages is missed. The chat is in `chat.py`.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, NamedTuple

from demi.core.errors import TargetError
from demi.core.events import External, Kind
from demi.core.invariant import Detail, Invariant, StateInvariant, View
from demi.core.target import Bug, Choice, Config, Profile, Target
from demi.core.world import World

if TYPE_CHECKING:
    from demi.interpose.asyncio.host import Host

Draw = Callable[[int], int]
CLIENTS_MAX = 20


class SeenRoom(NamedTuple):
    """The observed state of the chat server: its lines, and its number of subscribed members."""

    lines: tuple[str, ...]
    members: int


class SeenClient(NamedTuple):
    """The observed state of a chat client: the last line it has, and the first line it missed."""

    upto: int
    missed: int


def make(config: Config) -> World:
    """Build a world with a chat server and its clients. Raises TargetError if websockets is missing."""
    if not 1 <= config["clients"] <= CLIENTS_MAX:
        raise TargetError(
            f"websockets_chat needs 1 to {CLIENTS_MAX} clients, not {config['clients']}"
        )
    try:
        import websockets  # noqa: F401
    except ImportError as error:
        raise TargetError("websockets is not installed", remedy="pip install websockets") from error
    from demi.interpose.asyncio.host import Service
    from demi.interpose.asyncio.world import AsyncioWorld
    from demi.targets.websockets_chat import chat

    async def server(host: Host) -> None:
        """Start the chat server on its host."""
        host.state = chat.Room(config["late"])
        await chat.serve_room(host.state)

    async def client(host: Host) -> None:
        """Run a chat client on its host."""
        host.state = chat.Client()
        await host.state.live()

    async def say(host: Host, args: Mapping[str, str]) -> None:
        """Make this host's client send a line."""
        await host.state.say(args["text"])

    clients = [f"c{i + 1}" for i in range(config["clients"])]
    return AsyncioWorld(
        {
            "server": Service(server, lambda room: SeenRoom(tuple(room.lines), len(room.members))),
            **{
                name: Service(client, lambda member: SeenClient(member.upto, member.missed))
                for name in clients
            },
        },
        inputs={"say": say},
        timers=config["timers"],
        life=5.0,
        packages=("websockets", "demi.targets.websockets_chat"),
    )


def _gap(view: View) -> Detail | None:
    """Report a violation if a client has missed a line."""
    for node in view.touched:
        seen = view.state(node)
        if isinstance(seen, SeenClient) and seen.missed:
            name = view.names[node]
            return Detail((name,), f"{name} got line {seen.upto} and never line {seen.missed}")
    return None


def invariants(config: Config) -> Sequence[Invariant]:
    """Return the invariant that no member misses a line."""
    return (StateInvariant("NoGap", "a member misses no line after its history", _gap, local=True),)


def _say(draw: Draw, names: Sequence[str], i: int) -> list[External]:
    """Generate a chat line from a random client."""
    who = names[1 + draw(len(names) - 1)]
    return [External(Kind.INJECT, (who,), "say", {"text": f"line {i + 1}"})]


TARGET = Target(
    name="websockets_chat",
    doc="a chat room over unmodified websockets",
    make=make,
    invariants=invariants,
    profile=lambda config: Profile(
        choices=(Choice("say", 1.0, _say),), items=(2, 6), spacing=(0, 6), steps=300
    ),
    defaults={"clients": 2, "late": True, "timers": "bounded(0.25)"},
    bugs={
        "late-member": Bug(
            "late-member",
            "a line sent between a member's history and ready messages is missed",
            {"late": True},
            "NoGap",
        )
    },
)
