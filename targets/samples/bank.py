"""W0 and W1: benchmark workloads with an account server, clients and "chatters" that only add noise.

Each client makes a fixed list of calls, so the only choice is whose call is served next. W0 fails in
nearly every order, and measures how much noise a minimizer leaves. W1 fails only if one client
overtakes a dozen calls of another, and measures whether a search finds that and names the two reordered
calls.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from demi.core.invariant import Detail, Invariant, StateInvariant, View
from demi.core.target import Config, Profile, Target
from demi.core.world import World
from demi.interpose.actors.node import Context, Node
from demi.interpose.actors.world import ActorWorld

SERVER = "server"
OPENING = 100


@dataclass(frozen=True, slots=True)
class Get:
    """A call that reads an account's balance."""

    account: int


@dataclass(frozen=True, slots=True)
class Put:
    """A call that sets an account to the last balance read plus `change`. The client fills in `amount`."""

    account: int
    change: int
    amount: int = 0


@dataclass(frozen=True, slots=True)
class Add:
    """A call that changes an account's balance atomically."""

    account: int
    change: int


@dataclass(frozen=True, slots=True)
class Ping:
    """A call that has no effect."""


@dataclass(frozen=True, slots=True)
class Reply:
    """The server's reply to a call, with the account's balance."""

    amount: int = 0


Call = Get | Put | Add | Ping


class Server(Node):
    """The server that holds the account balances."""

    def __init__(self, accounts: int) -> None:
        self.amounts = [OPENING] * accounts

    def on_message(self, ctx: Context, sender: str, msg: Any) -> None:
        """Execute one call, and reply with the account's balance."""
        if isinstance(msg, Put):
            self.amounts[msg.account] = msg.amount
        elif isinstance(msg, Add):
            self.amounts[msg.account] += msg.change
        amount = 0 if isinstance(msg, Ping) else self.amounts[msg.account]
        ctx.send(sender, Reply(amount))


class Client(Node):
    """A client that makes its calls sequentially. `left` counts those without a reply."""

    def __init__(self, calls: Sequence[Call]) -> None:
        self.calls = tuple(calls)
        self.made = 0
        self.left = len(self.calls)

    def on_start(self, ctx: Context) -> None:
        """Make the first call."""
        self._call(ctx, 0)

    def on_message(self, ctx: Context, sender: str, msg: Any) -> None:
        """Take a reply, and make the next call."""
        self.left -= 1
        self._call(ctx, msg.amount)

    def _call(self, ctx: Context, told: int) -> None:
        """Send the next call, if any. A `Put` is based on `told`, the balance in the last reply."""
        if self.made < len(self.calls):
            call = self.calls[self.made]
            self.made += 1
            if isinstance(call, Put):
                call = Put(call.account, call.change, told + call.change)
            ctx.send(SERVER, call)


class Seen(NamedTuple):
    """The observed state of a node: the server's balances, or a client's unanswered calls other
    than pings.
    """

    amounts: tuple[int, ...] = ()
    left: int = 0


def observe(node: Server | Client) -> Seen:
    """Return the observed state of the server or a client."""
    if isinstance(node, Server):
        return Seen(tuple(node.amounts))
    done = len(node.calls) - node.left
    return Seen(left=sum(1 for call in node.calls[done:] if not isinstance(call, Ping)))


def target(
    name: str, doc: str, calls: Mapping[str, Sequence[Call]], accounts: int, total: int
) -> Target:
    """Build a workload from each client's calls. `total` is the expected final sum of all accounts."""

    def make(config: Config) -> World:
        """Build the world of the server and its clients."""
        nodes: dict[str, Any] = {SERVER: lambda: Server(accounts)}
        for client, script in calls.items():
            nodes[client] = lambda script=script: Client(script)
        return ActorWorld(nodes, observe=observe)

    def conserved(view: View) -> Detail | None:
        """Report a violation if all calls are answered and the balances do not sum to `total`."""
        states = [view.state(node) for node in range(len(view.names))]
        if any(seen.left for seen in states):
            return None
        found = sum(states[0].amounts)
        text = f"all is done, and {found} is there instead of {total}"
        return None if found == total else Detail((SERVER,), text)

    def invariants(config: Config) -> Sequence[Invariant]:
        """Return the invariant that money is conserved."""
        return [
            StateInvariant(
                "Conserved", "the balances have the expected sum when all calls are done", conserved
            )
        ]

    steps = 2 * sum(len(script) for script in calls.values()) + 1
    profile = Profile(steps=steps, strategy="pct")
    return Target(name, doc, make, invariants, lambda config: profile)


def _w0() -> Target:
    """Build workload W0: transfers with lost updates, among much noise."""
    calls: dict[str, Sequence[Call]] = {}
    for number in range(3):
        follower = (number + 1) % 3
        rounds: list[Call] = [Add(number, -1), Add(follower, 1)] * 6
        if number < 2:
            rounds += [Get(0), Put(0, -5), Get(follower), Add(follower, 5)]
        calls[f"client{number}"] = rounds
    calls |= {f"chatter{number}": [Ping()] * 6 for number in range(8)}
    return target("w0", "transfers with lost updates, and eight chatters", calls, 3, 3 * OPENING)


def _w1() -> Target:
    """Build workload W1: two updates that conflict only in a rare order."""
    twice: list[Call] = [Get(0), Put(0, 1)] * 2
    pings: list[Call] = [Ping()] * 12
    chatters = {f"chatter{number}": [Ping()] * 5 for number in range(6)}
    calls: dict[str, Sequence[Call]] = {
        "client0": [*twice, *pings],
        **chatters,
        "client1": [*pings, *twice],
    }
    return target(
        "w1", "two updates that only meet when one overtakes a dozen calls", calls, 1, OPENING + 4
    )


W0 = _w0()
W1 = _w1()
