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
"""The path that each buyer composes."""
SELLERS = ("west", "east")
COPIES = ("log1", "log2", "log3")


class Offer(NamedTuple):
    """The nth offer of a seller."""

    seller: str
    nth: int


class Claim(NamedTuple):
    """Somebody wants these offers.  nth: of this claimant."""

    who: str
    nth: int
    offers: tuple[Offer, ...]


class Vote(NamedTuple):
    """A copy of the log gives the offers to the claim, or not."""

    claim: Claim
    accepted: bool


class Sealed(NamedTuple):
    """Most copies have accepted the claim."""

    claim: Claim


class Released(NamedTuple):
    """Most copies have not accepted the claim."""

    claim: Claim


class Ready(NamedTuple):
    """The seller has the contract, and forwards."""

    claim: Claim


class Packet(NamedTuple):
    """Measures the path of a contract."""

    claim: Claim


class Report(NamedTuple):
    """A packet came through the path of a contract."""

    claim: Claim


class Claimant(Node):
    """Claims offers in the log, one claim at a time.

    votes: of each copy on the open claim.  majority: do most copies decide, or the first that answers?
    """

    def __init__(self, copies: int, majority: bool) -> None:
        self.copies, self.majority = COPIES[:copies], majority
        self.claims = 0
        self.open: Claim | None = None
        self.votes: dict[str, bool] = {}

    def claim(self, ctx: Context, offers: tuple[Offer, ...]) -> None:
        if not self.open:
            self.claims += 1
            self.open, self.votes = Claim(ctx.name, self.claims, offers), {}
            for copy in self.copies:
                ctx.send(copy, self.open)

    def count(self, ctx: Context, sender: str, vote: Vote) -> bool:
        """Has the open claim won with this vote?"""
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
    """asks_log: is an offer taken back through the log, or by a word to the buyers?

    offer: the number of the one that stands.  sold: to whom.  fails: it forwards nothing any more.
    """

    def __init__(self, copies: int, majority: bool, asks_log: bool) -> None:
        super().__init__(copies, majority)
        self.asks_log = asks_log
        self.offer = 1
        self.sold: Claim | None = None
        self.fails = False

    def on_message(self, ctx: Context, sender: str, msg: Any) -> None:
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
        self.offer += 1
        for buyer, path in NEEDS.items():
            if ctx.name in path:
                ctx.send(buyer, Offer(ctx.name, self.offer))


class Buyer(Claimant):
    """measures: does it pay when a packet has come through?  offers: those it knows of.  has: its
    contract."""

    def __init__(self, copies: int, majority: bool, measures: bool) -> None:
        super().__init__(copies, majority)
        self.measures = measures
        self.offers = dict.fromkeys(SELLERS, 1)
        self.has: Claim | None = None
        self.ready: tuple[str, ...] = ()
        self.paid = False

    def on_message(self, ctx: Context, sender: str, msg: Any) -> None:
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
    """A copy.  given: offer -> the claim that has it.

    reports: paths that forwarded, which is what the reputation of their sellers rests on.
    """

    def __init__(self) -> None:
        self.given: dict[Offer, Claim] = {}
        self.reports: tuple[Claim, ...] = ()

    def on_message(self, ctx: Context, sender: str, msg: Any) -> None:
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
    """The far end of all paths.  arrived: contracts whose packet came."""

    def __init__(self, copies: int) -> None:
        self.copies = COPIES[:copies]
        self.arrived: tuple[Claim, ...] = ()

    def on_message(self, ctx: Context, sender: str, msg: Packet) -> None:
        self.arrived = (*self.arrived, msg.claim)
        for copy in self.copies:
            ctx.send(copy, Report(msg.claim))


bazaar = actors(
    "bazaar",
    {
        **dict.fromkeys(NEEDS, Buyer), **dict.fromkeys(COPIES, Log),
        **dict.fromkeys(SELLERS, Seller), "far": Far,
    },
    settings={"copies": 3, "majority": True, "asks_log": True, "measures": True},
    allowed={"copies": range(1, len(COPIES) + 1)},
    bugs=[
        Bug(
            "withdrawn-by-word", "an offer is accepted after it was taken back",
            {"asks_log": False}, "sold_once",
        ),
        Bug("one-copy", "the first copy of the log to answer is believed", {"majority": False}, "sold_once"),
        Bug("pays-first", "the report comes after the payment", {"measures": False}, "paid_for_delivery"),
    ],
    prefix=[put("ann", "buy"), put("bob", "buy")],
    items=(0, 4),
)  # fmt: skip


@bazaar.input(*NEEDS, weight=3.0)
def buy() -> str:
    return "buy"


@bazaar.input(*SELLERS)
def withdraw() -> str:
    """The seller takes its offer back and makes another one."""
    return "withdraw"


@bazaar.input(*SELLERS, weight=0.5)
def fail() -> str:
    """The seller forwards nothing any more."""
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
