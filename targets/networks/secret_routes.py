"""Two networks let two parties compute their routes, and neither party learns what either network prefers.

    demi fuzz secret_routes --bug used-twice
    demi explore secret_routes              one round, in every order

Networks `a` and `b` both reach a destination, directly or through one another.  The policy of each is one
secret bit: 1 if it prefers the way through the other.  The plain computation lets `a` choose first: `a`
goes through `b` if it likes to, and `b` through `a` if it likes to and `a` does not go through `b`.  Each
network gives each of the parties `left` and `right` one half of its bit, and hears from both the halves of
its own next hop.  The product of two secrets takes a triple of random numbers, which a dealer gives out for
each round (Beaver, "Efficient multiparty protocols using circuit randomization", CRYPTO '91).

After Gupta et al., "A new approach to interdomain routing based on secure multi-party computation", HotNets
2012.  Values here are formulas over bits: `a1` and `b1` are the policies of round 1, all other names are
coins, `+` is "exclusive or" and `*` is "and".  So one run stands for every policy and every coin, and what
a node could learn from all that it was sent is decided exactly.  Not here: parties that lie, and larger
networks.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from functools import lru_cache
from itertools import product
from typing import Any, NamedTuple

from demi.authoring.nodes import actors
from demi.core.invariant import View
from demi.core.target import Bug
from demi.interpose.actors.node import Context, Node

NETWORKS, PARTIES = ("a", "b"), ("left", "right")
ZERO = "0"
Terms = frozenset[frozenset[str]]
"""A Boolean formula as an exclusive-or of products, each a set of variable names."""


def terms(formula: str) -> Terms:
    """Parse a formula such as `a*b+c` into its set of products."""
    return frozenset(
        frozenset(product.split("*")) for product in formula.split("+") if product != ZERO
    )


def text(formula: Terms) -> str:
    """Format a formula in its canonical form."""
    return "+".join(sorted("*".join(sorted(product)) for product in formula)) or ZERO


def add(*formulas: str) -> str:
    """Return the exclusive-or of the formulas."""
    found: Terms = frozenset()
    for formula in formulas:
        found ^= terms(formula)
    return text(found)


def multiply(formula: str, other: str) -> str:
    """Return the logical AND of two formulas."""
    found: Terms = frozenset()
    for mine, its in product(terms(formula), terms(other)):
        found ^= {mine | its}
    return text(found)


def is_policy(name: str) -> bool:
    """Return whether a variable is a secret policy bit rather than a random coin."""
    return name[0] in NETWORKS and name[1:].isdigit()


@lru_cache(maxsize=50_000)
def learned(seen: tuple[str, ...]) -> tuple[str, ...]:
    """Return the formulas by which these observed values leak the policies, or () if they leak nothing.

    A coin that only occurs alone masks one formula, and is eliminated with it. For the remaining
    formulas, all assignments are tried: nothing leaks if every policy gives the same distribution.
    """
    left = [terms(value) for value in seen]
    hidden = True
    while hidden:
        hidden = False
        for coin in sorted({name for formula in left for term in formula for name in term}):
            alone = frozenset({coin})
            with_coin = [formula for formula in left if any(coin in term for term in formula)]
            if is_policy(coin) or any(
                coin in term and term != alone for formula in with_coin for term in formula
            ):
                continue
            left = [formula for formula in left if formula not in with_coin] + [
                formula ^ with_coin[0] for formula in with_coin[1:]
            ]
            hidden = True
            break
    open_ = sorted({text(formula) for formula in left} - {ZERO})
    return tuple(open_) if open_ and depends(open_) else ()


def depends(formulas: Sequence[str]) -> bool:
    """Return whether the formulas' distribution over all coins depends on the policies."""
    parts = [terms(formula) for formula in formulas]
    names = sorted({name for part in parts for term in part for name in term}, key=is_policy)
    coins = sum(not is_policy(name) for name in names)
    answers = set()
    for policy in product((False, True), repeat=len(names) - coins):
        given = []
        for values in product((False, True), repeat=coins):
            true = {name for name, value in zip(names, (*values, *policy), strict=True) if value}
            given.append(tuple([sum(term <= true for term in part) % 2 for part in parts]))
        answers.add(tuple(sorted(given)))
    return len(answers) > 1


class Half(NamedTuple):
    """One party's secret share of a network's policy bit."""

    round: int
    value: str


class Triple(NamedTuple):
    """One party's shares of a Beaver triple: two random bits and their product."""

    round: int
    u: str
    v: str
    w: str


class Opened(NamedTuple):
    """One party's shares of both policies, masked by the triple and sent to the other party."""

    round: int
    d: str
    e: str


class Hop(NamedTuple):
    """One party's share of a network's next hop."""

    round: int
    value: str


class Network(Node):
    """A network with a secret routing policy.

    Attributes:
        seen: The shares received from the parties.
        hops: Each round's result, which is 1 if the next hop is the other network.
    """

    def __init__(self) -> None:
        self.round = 0
        self.seen: tuple[str, ...] = ()
        self.halves: dict[int, str] = {}
        self.hops: dict[int, str] = {}

    def on_start(self, ctx: Context) -> None:
        """Submit the policy of the first round."""
        self.submit(ctx, 1)

    def submit(self, ctx: Context, round_: int) -> None:
        """Send shares of a round's policy to both parties, and announce the round to the other nodes."""
        if round_ <= self.round:
            return
        self.round = round_
        policy, coin = f"{ctx.name}{round_}", f"r{ctx.name}{round_}"
        ctx.send("left", Half(round_, coin))
        ctx.send("right", Half(round_, add(policy, coin)))
        if round_ > 1:
            for other in (*NETWORKS, "dealer"):
                if other != ctx.name:
                    ctx.send(other, round_)

    def on_message(self, ctx: Context, sender: str, msg: Any) -> None:
        """Combine the shares of a next hop, or start a new round."""
        if isinstance(msg, Hop):
            self.seen = (*self.seen, msg.value)
            if msg.round in self.halves:
                self.hops[msg.round] = add(self.halves.pop(msg.round), msg.value)
            else:
                self.halves[msg.round] = msg.value
        else:
            self.submit(ctx, self.round + 1 if msg == "change" else msg)


class Dealer(Node):
    """The trusted dealer, which hands out a Beaver triple for each round."""

    def __init__(self) -> None:
        self.round = 0

    def on_start(self, ctx: Context) -> None:
        """Deal the triple of the first round."""
        self.deal(ctx, 1)

    def on_message(self, ctx: Context, sender: str, msg: int) -> None:
        """Deal the triple of the round that a network announces."""
        self.deal(ctx, msg)

    def deal(self, ctx: Context, round_: int) -> None:
        """Send each party its shares of a new triple, once per round."""
        if round_ <= self.round:
            return
        self.round = round_
        u, v, hides_u, hides_v, hides_w = (f"{name}{round_}" for name in ("u", "v", "m", "n", "o"))
        ctx.send("left", Triple(round_, hides_u, hides_v, hides_w))
        ctx.send(
            "right",
            Triple(round_, add(u, hides_u), add(v, hides_v), add(multiply(u, v), hides_w)),
        )


class Party(Node):
    """One of the two parties that compute the routes on secret shares.

    Attributes:
        seen: Every value that it has received.
        fresh: Whether each round uses its own triple.
        masks: Whether it waits for the triple before opening its shares.
        numbered: Whether it checks the round of the other party's opened shares.
    """

    def __init__(self, fresh: bool, masks: bool, numbered: bool) -> None:
        self.fresh, self.masks, self.numbered = fresh, masks, numbered
        self.seen: tuple[str, ...] = ()
        self.halves: dict[tuple[str, int], str] = {}
        self.triples: dict[int, Triple] = {}
        self.mine: dict[int, Opened] = {}
        self.other: dict[int, Opened] = {}
        self.done: tuple[int, ...] = ()

    def on_message(self, ctx: Context, sender: str, msg: Any) -> None:
        """Store a share, a triple or an opened value, and advance every round that can proceed."""
        self.seen = (*self.seen, *msg[1:])
        if isinstance(msg, Half):
            self.halves[sender, msg.round] = msg.value
        elif isinstance(msg, Triple):
            self.triples[msg.round] = msg
        else:
            self.other[msg.round if self.numbered else 0] = msg
        for round_ in sorted({round_ for _, round_ in self.halves}):
            self.open(ctx, round_)
            self.finish(ctx, round_)

    def triple(self, round_: int) -> Triple | None:
        """Return the triple to use for a round, or None if it has not arrived."""
        if self.fresh:
            return self.triples.get(round_)
        return self.triples.get(min(self.triples, default=round_))

    def open(self, ctx: Context, round_: int) -> None:
        """Send the masked shares of both policies to the other party, once they are available."""
        triple = self.triple(round_)
        if triple is None and not self.masks:
            triple = Triple(round_, ZERO, ZERO, ZERO)
        both = [self.halves.get((name, round_)) for name in NETWORKS]
        if round_ in self.mine or triple is None or both[0] is None or both[1] is None:
            return
        opened = Opened(round_, add(both[0], triple.u), add(both[1], triple.v))
        self.mine[round_] = opened
        ctx.send(PARTIES[ctx.name == "left"], opened)

    def finish(self, ctx: Context, round_: int) -> None:
        """Send each network its share of the next hop, once both parties have opened theirs."""
        mine, triple = self.mine.get(round_), self.triple(round_)
        its = self.other.get(round_ if self.numbered else 0)
        if mine is None or its is None or triple is None or round_ in self.done:
            return
        self.done = (*self.done, round_)
        d, e = add(mine.d, its.d), add(mine.e, its.e)
        both = add(triple.w, multiply(d, triple.v), multiply(e, triple.u))
        if ctx.name == "left":
            both = add(both, multiply(d, e))
        ctx.send("a", Hop(round_, self.halves["a", round_]))
        ctx.send("b", Hop(round_, add(self.halves["b", round_], both)))


secret_routes = actors(
    "secret_routes",
    {**dict.fromkeys(NETWORKS, Network), "dealer": Dealer, **dict.fromkeys(PARTIES, Party)},
    settings={"fresh": True, "masks": True, "numbered": True},
    bugs=[
        Bug(
            "used-twice",
            "the random mask of one round is reused in the next",
            {"fresh": False},
            "secret",
        ),
        Bug(
            "opened-too-early",
            "policy shares are revealed before their mask has arrived",
            {"masks": False},
            "secret",
        ),
        Bug(
            "rounds-mixed",
            "shares from two different rounds are combined",
            {"numbered": False},
            "as_computed_plainly",
        ),
    ],
    items=(0, 2),
    steps=200,
)


@secret_routes.input("a")
def change() -> str:
    """Change a network's policy, which starts the next round."""
    return "change"


def expected(network: str, round_: int) -> str:
    """Return the formula of the next hop that the non-secret computation gives."""
    mine, first = f"{network}{round_}", f"a{round_}"
    return mine if network == "a" else add(mine, multiply(mine, first))


@secret_routes.invariant
def as_computed_plainly(view: View) -> str | None:
    """Each network gets the next hop of the plain computation, whatever the policies are."""
    for network in NETWORKS:
        for round_, hop in sorted(view[network].hops.items()):
            right = expected(network, round_)
            if hop != right:
                return f"the next hop of {network} in round {round_} is {hop} in place of {right}"
    return None


@secret_routes.invariant
def secret(view: View) -> str | None:
    """Nobody learns more than the next hop of its own network."""
    for party in PARTIES:
        known = learned(tuple(view[party].seen))
        if known:
            return f"{party} learns {_listed(known)}"
    for network in NETWORKS:
        own = {expected(network, round_) for round_ in range(1, view[network].round + 1)}
        known = learned(tuple(view[network].seen))
        if not own.issuperset(known):
            return f"{network} learns {_listed(known)}"
    return None


def _listed(formulas: Iterable[str]) -> str:
    """Join formulas with "and", for a message."""
    return " and ".join(formulas)
