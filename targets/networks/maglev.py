"""Load balancers that agree without talking: a connection stays with its server, whichever balancer it meets.

    demi fuzz maglev --bug unsorted

Every balancer fills the same table from the same list of servers, so no state is shared; the
table is made so that few entries change with the list, and each balancer remembers its own connections beside
it.

After Eisenbud et al., "Maglev: a fast and reliable software network load balancer", NSDI'16.  If the
servers change and a connection moves to another balancer at the same time, it may break: the bug
`both-at-once` is a limit of the design.
"""

from __future__ import annotations

from collections.abc import Sequence
from hashlib import blake2b
from typing import NamedTuple

from demi.authoring.nodes import actors
from demi.core.invariant import View
from demi.core.target import Bug
from demi.interpose.actors.node import Context, Node

BALANCERS, SERVERS = ("lb1", "lb2"), ("web1", "web2", "web3")
SPARE = "web3"  # joins later
CONNECTIONS = range(8)
NOBODY = ""


def number(text: str, salt: str) -> int:
    """Return a salted hash of a string that is the same in every process."""
    return int.from_bytes(blake2b(f"{salt}:{text}".encode(), digest_size=8).digest(), "big")


def populate(servers: Sequence[str], size: int) -> tuple[str, ...]:
    """Build Maglev's lookup table: servers take turns claiming the next free entry of their permutation.

    `size` must be prime, or else some entries stay empty.
    """
    table = [NOBODY] * size
    skips = [number(name, "skip") % (size - 1) + 1 for name in servers]
    positions = [number(name, "offset") % size for name in servers]
    tries = [0] * len(servers)
    left, claimed = size, True
    while left and claimed:
        claimed = False
        for index, name in enumerate(servers):
            while tries[index] < size:
                entry, positions[index], tries[index] = (
                    positions[index],
                    (positions[index] + skips[index]) % size,
                    tries[index] + 1,
                )
                if table[entry] == NOBODY:
                    table[entry], claimed, left = name, True, left - 1
                    break
            if not left:
                break
    return tuple(table)


class Packet(NamedTuple):
    """A packet of a connection. `opens` marks its first packet."""

    connection: int
    opens: bool


class Router(Node):
    """The router, which spreads connections over the balancers and swaps them on `rehash`."""

    def __init__(self) -> None:
        self.turn = 0
        self.opened: tuple[int, ...] = ()

    def on_message(self, ctx: Context, sender: str, msg: object) -> None:
        """Forward a connection's packet to its balancer, or change the assignment."""
        if msg == "rehash":
            self.turn += 1
        elif isinstance(msg, int):
            opens = msg not in self.opened
            self.opened = (*self.opened, msg) if opens else self.opened
            ctx.send(BALANCERS[(msg + self.turn) % len(BALANCERS)], Packet(msg, opens))


class Balancer(Node):
    """A Maglev load balancer.

    Attributes:
        remembers: Whether it tracks the server of each connection.
        sorts: Whether it sorts the server list before building its table.
    """

    def __init__(self, size: int, remembers: bool, sorts: bool) -> None:
        """Start with no known connections. `size` is the number of entries in the lookup table, and the
        class describes the flags.
        """
        self.size, self.remembers, self.sorts = size, remembers, sorts
        self.known: dict[int, str] = {}
        self.table: tuple[str, ...] = ()

    def on_start(self, ctx: Context) -> None:
        """Build the initial table. The two balancers list the servers in opposite orders."""
        names = [name for name in SERVERS if name != SPARE]
        self.fill(names if ctx.name == BALANCERS[0] else names[::-1])

    def fill(self, names: list[str]) -> None:
        """Build the lookup table for these servers."""
        self.table = populate(sorted(names) if self.sorts else names, self.size)

    def on_message(self, ctx: Context, sender: str, msg: object) -> None:
        """Add the spare server to the table, or forward a packet."""
        if msg == "join":
            self.fill(list(SERVERS))
        elif isinstance(msg, Packet):
            self.forward(ctx, msg)

    def forward(self, ctx: Context, msg: Packet) -> None:
        """Send a packet to its connection's remembered server, or else to the one in the table."""
        server = (
            self.known.get(msg.connection)
            or self.table[number(str(msg.connection), "connection") % self.size]
        )
        if self.remembers:
            self.known[msg.connection] = server
        if server != NOBODY:
            ctx.send(server, msg)


class Server(Node):
    """A backend server. `has` lists its connections, and `strays` the packets of unknown ones."""

    def __init__(self) -> None:
        self.has: tuple[int, ...] = ()
        self.strays: tuple[int, ...] = ()

    def on_message(self, ctx: Context, sender: str, msg: Packet) -> None:
        """Accept a new connection, or record a packet of an unknown one."""
        if msg.opens:
            self.has = (*self.has, msg.connection)
        elif msg.connection not in self.has:
            self.strays = (*self.strays, msg.connection)


maglev = actors(
    "maglev",
    {"router": Router, **dict.fromkeys(BALANCERS, Balancer), **dict.fromkeys(SERVERS, Server)},
    settings={"size": 13, "remembers": True, "sorts": True, "moves": True, "grows": False},
    allowed={"size": range(2, 100_000)},
    bugs=[
        Bug(
            "unsorted",
            "the balancers list the same servers in different orders",
            {"sorts": False},
            "affinity",
        ),
        Bug(
            "no-connection-table",
            "connections move when a server joins",
            {"remembers": False, "moves": False, "grows": True},
            "affinity",
        ),
        Bug("table-size-not-prime", "entries of the table stay empty", {"size": 8}, "served"),
        Bug(
            "both-at-once",
            "a server joins while a connection changes its balancer, which is a limit of the design",
            {"grows": True},
            "affinity",
        ),
    ],
    items=(2, 8),
    steps=200,
)


@maglev.input("router", weight=6.0, connection=CONNECTIONS)
def packet(connection: int) -> int:
    """Send one packet of a connection."""
    return connection


@maglev.input("router")
def rehash(moves: bool) -> str:
    """Swap the connections between the balancers, if the setting `moves` allows it."""
    return "rehash" if moves else "nothing"


@maglev.input(*BALANCERS)
def join(grows: bool) -> str:
    """Tell a balancer about the spare server, if the setting `grows` allows it."""
    return "join" if grows else "nothing"


@maglev.invariant
def affinity(view: View) -> str | None:
    """Packets of a connection reach the server that has it, in any order."""
    for name in SERVERS:
        for connection in view[name].strays:
            for other in SERVERS:
                if other != name and connection in view[other].has:
                    return f"{name} gets a packet of connection {connection}, which {other} has"
    return None


@maglev.invariant
def served(view: View) -> str | None:
    """Every entry of the tables has a server."""
    for name in BALANCERS:
        empty = view[name].table.count(NOBODY)
        if empty:
            return f"{empty} of {len(view[name].table)} entries of {name} have no server"
    return None
