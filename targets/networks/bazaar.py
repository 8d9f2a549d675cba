"""Networks sell paths by contracts in a public log, and are paid for what they forward.

    demi fuzz bazaar --bug one-copy
    demi explore bazaar --set copies=1 --any-order       two buyers, in every order

`west` and `east` each have a path with room for one buyer, and offer it.  `ann` needs both, end to end, and
`bob` only the one of `east`.  A buyer claims offers in every copy of the log.  A copy gives an offer to the
first who claims it, and a claim that most copies accept is a contract; the buyer then tells all copies and
the sellers.  Who takes an offer back claims it, too, and makes a new one once the log has it.  When the
path is there, a packet goes through it, the far end reports that to the log, and on this report the buyer
pays.

After Castro et al., "Route Bazaar: automatic interdomain contract negotiation", HotOS 2015.  There the log is
that of a cryptocurrency; here most copies decide.  Not here: prices, signatures, and copies that lie.
"""

from __future__ import annotations

from typing import Any, NamedTuple

from demi.authoring.faults import input as put
from demi.authoring.nodes import actors
from demi.core.invariant import View
from demi.core.target import Bug
from demi.interpose.actors.node import Context, Node

NEEDS = {"ann": ("west", "east"), "bob": ("east",)}
"""The sellers whose paths each buyer combines."""
SELLERS = ("west", "east")
COPIES = ("log1", "log2", "log3")


class Offer(NamedTuple):
    """The `nth` offer of a path by a seller."""

    seller: str
    nth: int


class Claim(NamedTuple):
    """A request by `who` to reserve these offers in the log. `nth` numbers that claimant's claims."""

    who: str
    nth: int
    offers: tuple[Offer, ...]


class Vote(NamedTuple):
    """A log replica's response to a claim: accepted or rejected."""

    claim: Claim
    accepted: bool


class Sealed(NamedTuple):
    """The announcement that a claim has won, and is now a contract."""

    claim: Claim


class Released(NamedTuple):
    """The announcement that a claim has lost, so its offers are free again."""

    claim: Claim


class Ready(NamedTuple):
    """A seller's confirmation that it knows the contract and will forward packets."""

    claim: Claim


class Packet(NamedTuple):
    """A probe packet that tests the path of a contract."""

    claim: Claim


class Report(NamedTuple):
    """The report that a probe packet has crossed the path of a contract."""

    claim: Claim


class Claimant(Node):
    """A node that claims offers in the replicated log, one claim at a time.

    Attributes:
        votes: Each replica's vote on the open claim.
        majority: Whether a claim needs a majority, rather than one acceptance.
    """

    def __init__(self, copies: int, majority: bool) -> None:
        """Start without a claim. `copies` is the number of log replicas, and `majority` says whether most
        of them must accept a claim.
        """
        self.copies, self.majority = COPIES[:copies], majority
        self.claims = 0
        self.open: Claim | None = None
        self.votes: dict[str, bool] = {}

    def claim(self, ctx: Context, offers: tuple[Offer, ...]) -> None:
        """Send a new claim for these offers to every log replica, unless a claim is still open."""
        if not self.open:
            self.claims += 1
            self.open, self.votes = Claim(ctx.name, self.claims, offers), {}
            for copy in self.copies:
                ctx.send(copy, self.open)

    def count(self, ctx: Context, sender: str, vote: Vote) -> bool:
        """Count a replica's vote, announce the result once it is known, and return whether the claim won."""
        if vote.claim != self.open:
            return False
        self.votes = {**self.votes, sender: vote.accepted}
        needed = len(self.copies) // 2 + 1 if self.majority else 1
        won = sum(self.votes.values()) >= needed
        if won or len(self.votes) == len(self.copies):
            self.open = None
            for copy in self.copies:
                ctx.send(copy, Sealed(vote.claim) if won else Released(vote.claim))
        return won


class Seller(Claimant):
    """A network that sells a path.

    Attributes:
        asks_log: Whether it withdraws an offer through the log, rather than just telling the buyers.
        offer: The number of its current offer.
        sold: Its contract, if any.
        fails: Whether it has stopped forwarding.
    """

    def __init__(self, copies: int, majority: bool, asks_log: bool) -> None:
        super().__init__(copies, majority)
        self.asks_log = asks_log
        self.offer = 1
        self.sold: Claim | None = None
        self.fails = False

    def on_message(self, ctx: Context, sender: str, msg: object) -> None:
        """Handle a withdrawal, a vote, a new contract, a probe packet or a failure."""
        if msg == "withdraw":
            if self.sold:
                return
            if self.asks_log:
                self.claim(ctx, (Offer(ctx.name, self.offer),))
            else:
                self.renew(ctx)
        elif isinstance(msg, Vote):
            if self.count(ctx, sender, msg):
                self.renew(ctx)
        elif isinstance(msg, Sealed):
            self.sold = msg.claim
            ctx.send(sender, Ready(msg.claim))
        elif isinstance(msg, Packet):
            path = NEEDS[msg.claim.who]
            if not self.fails:
                ctx.send((*path, "far")[path.index(ctx.name) + 1], msg)
        else:
            self.fails = True

    def renew(self, ctx: Context) -> None:
        """Replace the current offer with a new one, and tell the interested buyers."""
        self.offer += 1
        for buyer, path in NEEDS.items():
            if ctx.name in path:
                ctx.send(buyer, Offer(ctx.name, self.offer))


class Buyer(Claimant):
    """A customer that buys an end-to-end path.

    Attributes:
        measures: Whether it pays only after a probe packet has crossed the path.
        offers: The latest known offer of each seller.
        has: Its contract, if any.
    """

    def __init__(self, copies: int, majority: bool, measures: bool) -> None:
        super().__init__(copies, majority)
        self.measures = measures
        self.offers = dict.fromkeys(SELLERS, 1)
        self.has: Claim | None = None
        self.ready: tuple[str, ...] = ()
        self.paid = False

    def on_message(self, ctx: Context, sender: str, msg: object) -> None:
        """Advance the purchase: claim the offers, seal the contract, probe the path and pay."""
        path = NEEDS[ctx.name]
        if msg == "buy":
            if not self.has:
                self.claim(ctx, tuple(Offer(seller, self.offers[seller]) for seller in path))
        elif isinstance(msg, Offer):
            self.offers = {**self.offers, msg.seller: msg.nth}
        elif isinstance(msg, Vote):
            if self.count(ctx, sender, msg):
                self.has = msg.claim
                self.paid = not self.measures
                for seller in path:
                    ctx.send(seller, Sealed(msg.claim))
        elif isinstance(msg, Ready):
            self.ready = (*self.ready, sender)
            if len(self.ready) == len(path):
                ctx.send(path[0], Packet(msg.claim))
        elif isinstance(msg, Report):
            self.paid = True


class Log(Node):
    """A replica of the public log.

    Attributes:
        given: The claim that holds each offer.
        reports: The contracts whose paths have delivered a packet.
    """

    def __init__(self) -> None:
        self.given: dict[Offer, Claim] = {}
        self.reports: tuple[Claim, ...] = ()

    def on_message(self, ctx: Context, sender: str, msg: Any) -> None:
        """Vote on a claim, apply its outcome, or record a delivery report."""
        if isinstance(msg, Claim):
            accepted = not any(offer in self.given for offer in msg.offers)
            if accepted:
                self.given = {**self.given, **dict.fromkeys(msg.offers, msg)}
            ctx.send(sender, Vote(msg, accepted))
        elif isinstance(msg, Sealed):
            self.given = {**self.given, **dict.fromkeys(msg.claim.offers, msg.claim)}
        elif isinstance(msg, Released):
            self.given = {offer: claim for offer, claim in self.given.items() if claim != msg.claim}
        else:
            self.reports = (*self.reports, msg.claim)
            ctx.send(msg.claim.who, msg)


class Far(Node):
    """The far end of all paths. `arrived` lists the contracts whose probe packet it received."""

    def __init__(self, copies: int) -> None:
        """Start with no packets received. `copies` is the number of log replicas to report to."""
        self.copies = COPIES[:copies]
        self.arrived: tuple[Claim, ...] = ()

    def on_message(self, ctx: Context, sender: str, msg: Packet) -> None:
        """Record a probe packet, and report it to every log replica."""
        self.arrived = (*self.arrived, msg.claim)
        for copy in self.copies:
            ctx.send(copy, Report(msg.claim))


bazaar = actors(
    "bazaar",
    {
        **dict.fromkeys(NEEDS, Buyer),
        **dict.fromkeys(COPIES, Log),
        **dict.fromkeys(SELLERS, Seller),
        "far": Far,
    },
    settings={"copies": 3, "majority": True, "asks_log": True, "measures": True},
    allowed={"copies": range(1, len(COPIES) + 1)},
    bugs=[
        Bug(
            "withdrawn-by-word",
            "an offer is accepted after it was taken back",
            {"asks_log": False},
            "sold_once",
        ),
        Bug(
            "one-copy",
            "a buyer trusts the first log replica that accepts its claim",
            {"majority": False},
            "sold_once",
        ),
        Bug(
            "pays-first",
            "a buyer pays before the delivery is reported",
            {"measures": False},
            "paid_for_delivery",
        ),
    ],
    prefix=[put("ann", "buy"), put("bob", "buy")],
    items=(0, 4),
)


@bazaar.input(*NEEDS, weight=3.0)
def buy() -> str:
    """Make a buyer try to buy its path."""
    return "buy"


@bazaar.input(*SELLERS)
def withdraw() -> str:
    """Make a seller withdraw its offer and publish a new one."""
    return "withdraw"


@bazaar.input(*SELLERS, weight=0.5)
def fail() -> str:
    """Make a seller stop forwarding packets."""
    return "fail"


@bazaar.invariant
def sold_once(view: View) -> str | None:
    """No path is sold to two buyers."""
    ann, bob = view["ann"].has, view["bob"].has
    if ann and bob:
        return "east has sold its path to ann and to bob"
    return None


@bazaar.invariant
def paid_for_delivery(view: View) -> str | None:
    """Nobody pays for a path before a packet has come through it."""
    for buyer in NEEDS:
        if view[buyer].paid and view[buyer].has not in view["far"].arrived:
            return f"{buyer} has paid for a path through which nothing has come"
    return None


@bazaar.quiescence
def books_agree(view: View) -> str | None:
    """Buyers, sellers and every copy of the log have the same contracts."""
    for buyer, path in NEEDS.items():
        contract = view[buyer].has
        if contract:
            for seller in path:
                if view[seller].sold != contract:
                    return f"{seller} knows nothing of its contract with {buyer}"
            for copy in view[buyer].copies:
                for offer in contract.offers:
                    if view[copy].given.get(offer) != contract:
                        return (
                            f"{copy} has another owner of the path of {offer.seller} than {buyer}"
                        )
    return None
