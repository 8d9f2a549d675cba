"""The `aiohttp_shop` target: three unmodified aiohttp services, with two well-known kinds of bug.

Each bug needs only a particular message order or one lost response. The services are in `services.py`,
and do not depend on demi.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, NamedTuple

from demi.core.calls import Call
from demi.core.errors import TargetError, nearest
from demi.core.events import External, Kind
from demi.core.invariant import Detail, Invariant, StateInvariant, View
from demi.core.target import Bug, Choice, Config, Profile, Target
from demi.core.world import World
from demi.interpose.service_model import (
    MODELED,
    ModelCovers,
    ServiceModel,
    select_models,
    without_models,
)

if TYPE_CHECKING:
    from demi.interpose.asyncio.host import Host

VARIANTS = ("oversell", "double-charge", "fixed")
Draw = Callable[[int], int]
LIFE_SECONDS = 10.0  # before idle connections are closed: that is housekeeping, not the shop


class SeenStock(NamedTuple):
    """The observed state of the stock service: items left, items sold and the initial stock."""

    left: int
    sold: int
    initial: int


class SeenPayment(NamedTuple):
    """The observed state of the payment service: the orders charged, in order."""

    charged: tuple[str, ...]


class SeenShop(NamedTuple):
    """The observed state of the shop: the orders that it confirmed."""

    bought: tuple[str, ...]


PAYMENTS = ServiceModel(SeenPayment(()))
"""A model of the payment service, as its callers see it."""


@PAYMENTS.answers("POST /charge")
def _charge(paid: SeenPayment, request: Call) -> Iterator[tuple[int, object, SeenPayment]]:
    """Model `POST /charge`: charge the order, unless it has an idempotency key and was already charged."""
    order = request["order"]
    known = request["Idempotency-Key"] is not None and order in paid.charged
    yield 200, {"paid": order}, paid if known else SeenPayment((*paid.charged, order))


def make(config: Config) -> World:
    """Build the shop's world. Raises TargetError if aiohttp is missing or the variant is unknown."""
    variant, initial = config["variant"], config["stock"]
    if variant not in VARIANTS:
        raise TargetError(
            f"aiohttp_shop has no variant {variant!r}", remedy=nearest(variant, VARIANTS)
        )
    try:
        import aiohttp
    except ImportError as error:
        raise TargetError("aiohttp is not installed", remedy="pip install aiohttp") from error
    from demi.interpose.asyncio.host import Service
    from demi.interpose.asyncio.world import AsyncioWorld
    from demi.targets.aiohttp_shop import services

    async def shop(host: Host) -> None:
        """Start the shop service on its host."""
        host.state = made = services.Shop(variant, aiohttp.ClientSession())
        await services.serve(made.app())

    async def stock(host: Host) -> None:
        """Start the stock service on its host."""
        host.state = services.Stock(initial)
        await services.serve(services.stock_app(host.state))

    async def payment(host: Host) -> None:
        """Start the payment service on its host."""
        host.state = services.Payments()
        await services.serve(services.payment_app(host.state))

    async def buyers(host: Host) -> None:
        """Start nothing: the buyers' host only runs the requests that inputs inject."""

    async def buy(host: Host, args: Mapping[str, str]) -> None:
        """Send one purchase request to the shop, and read the response."""
        async with aiohttp.ClientSession() as session:
            url = f"http://shop:{services.PORT}/buy"
            async with session.post(url, json={"order": args["order"]}) as answer:
                await answer.read()

    return AsyncioWorld(
        {
            "buyers": Service(buyers),
            "shop": Service(shop, lambda made: SeenShop(tuple(made.bought))),
            "stock": Service(stock, lambda made: SeenStock(made.left, made.sold, initial)),
            "payment": Service(
                payment,
                lambda made: SeenPayment(tuple(made.charged)),
                select_models({"payment": PAYMENTS}, config[MODELED]).get("payment"),
            ),
        },
        inputs={"buy": buy},
        timers=config["timers"],
        life=LIFE_SECONDS,
        packages=("aiohttp", "demi.targets.aiohttp_shop"),
    )


def _oversold(view: View) -> Detail | None:
    """Report a violation if more items were sold than were in stock."""
    seen: SeenStock | None = view.state(view.names.index("stock"))
    if seen is None or seen.sold <= seen.initial:
        return None
    return Detail(("stock",), f"{seen.sold} sold of {seen.initial}")


def _charged_twice(view: View) -> Detail | None:
    """Report a violation if an order was charged more than once."""
    seen: SeenPayment | None = view.state(view.names.index("payment"))
    if seen is not None:
        for order in seen.charged:
            if seen.charged.count(order) > 1:
                return Detail(
                    ("payment",), f"order {order} was charged {seen.charged.count(order)} times"
                )
    return None


def invariants(config: Config) -> Sequence[Invariant]:
    """Return the shop's invariants, which are the same for every variant."""
    found: list[Invariant] = [
        StateInvariant(
            "NoOversell", "no more items are sold than were in stock", _oversold, local=True
        ),
        StateInvariant("ChargedOnce", "no order is charged twice", _charged_twice, local=True),
        ModelCovers("payment", PAYMENTS),
    ]
    return found


def _buy(draw: Draw, names: Sequence[str], i: int) -> list[External]:
    """Generate the input that buys the order with index `i`."""
    return [External(Kind.INJECT, ("buyers",), "buy", {"order": f"o{i + 1}"})]


def _fault(label: str) -> Callable[[Draw, Sequence[str], int], list[External]]:
    """Return a generator of the fault `label` on a call from the shop to the payment service."""
    return lambda draw, names, i: [External(Kind.INJECT, ("shop", "payment"), label)]


def profile(config: Config) -> Profile:
    """Return the fuzzing profile: concurrent purchases, and payment faults for variants that retry."""
    faults = config["variant"] != "oversell"
    return Profile(
        choices=(
            Choice("buy", 3.0, _buy),
            *(
                Choice(label, 0.5, _fault(label))
                for label in ("fail_before", "fail_after")
                if faults
            ),
        ),
        items=(2, 5),
        steps=400,
    )


TARGET = Target(
    name="aiohttp_shop",
    doc="three unmodified aiohttp services (shop, stock and payment) on a simulated network",
    make=make,
    invariants=invariants,
    profile=profile,
    defaults={"variant": "oversell", "stock": 1, "timers": "free", MODELED: ""},
    programs=("variant",),
    real=without_models,
    bugs={
        "oversell": Bug(
            "oversell",
            "two buyers both pass the stock check before either takes the item",
            {"variant": "oversell"},
            "NoOversell",
        ),
        "double-charge": Bug(
            "double-charge",
            "a charge is repeated because its response was lost",
            {"variant": "double-charge"},
            "ChargedOnce",
        ),
    },
)
