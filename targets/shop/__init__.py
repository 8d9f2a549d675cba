"""The `shop` target: eight FastAPI and aiohttp services, with ten well-known kinds of bug between them.

Each bug needs a particular message order, or a lost or slow response, and is one `bug == "..."`
condition in one service. The services do not depend on demi: `front.py` has web and catalog,
`orders.py` has orders, payments and shipping, and `goods.py` has carts, stock and accounts. No service
crashes.
"""

from __future__ import annotations

from collections.abc import Iterator

from demi.authoring.faults import delay
from demi.authoring.inputs import Draw
from demi.authoring.nodes import services
from demi.core.events import External
from demi.core.invariant import Detail, NodeView, View
from demi.core.target import Bug
from demi.interpose.asyncio.host import Host
from demi.targets.shop import front, goods, orders
from demi.targets.shop.buyers import Buyer

SLOW_SECONDS = 3.0  # longer than any service waits, and than a token is valid
LIFE_SECONDS = 30.0  # before idle connections are closed
TRIES_MAX = 3


async def buyer(host: Host) -> Buyer:
    """Create the buyer that lives on a host."""
    return Buyer(host.name)


BUGS = [
    ("retry-storm", "payments repeats a call that orders repeats, too", "retries_do_not_multiply"),
    ("double-charge", "a charge whose answer was lost is made again", "charged_once"),
    ("lost-update", "two windows write the same cart", "cart_keeps_items"),
    ("stale-cache", "an old price arrives after the news of a change", "prices_are_current"),
    ("out-of-order", "an order is cancelled before it is placed", "cancelled_is_not_sent"),
    ("missing-compensation", "a payment fails, and the pen stays reserved", "failed_holds_no_pen"),
    ("timeout-budget", "web gives up before orders does", "failed_is_not_charged"),
    ("poison-message", "an event that cannot be handled stops all others", "queue_goes_on"),
    ("stale-read", "an order is looked for where it is not known yet", "bought_is_found"),
    ("expired-token", "a token expires on its way through the services", "bought_is_sent"),
]
TARGET = services(
    "shop",
    {
        "ann": buyer,
        "bob": buyer,
        "clerk": buyer,
        "web": front.web,
        "catalog": front.catalog,
        "carts": goods.carts,
        "stock": goods.stock,
        "accounts": goods.accounts,
        "orders": orders.orders,
        "payments": orders.payments,
        "shipping": orders.shipping,
    },
    settings={"bug": "none"},
    bugs=[Bug(name, doc, {"bug": name}, finds) for name, doc, finds in BUGS],
    items=(2, 5),
    steps=400,
    weights={"delay": 4.0, "fail_after": 4.0},
    life=LIFE_SECONDS,
    packages=("demi.targets.shop",),
)


@TARGET.input("ann", "bob", weight=3.0, then=["", "track", "cancel"])
async def buy(host: Host, then: str) -> None:
    """Buy a pen, and then optionally track or cancel the order."""
    await host.state.buy(then)


@TARGET.input("ann", "bob", item=["pen", "ink"])
async def put(host: Host, item: str) -> None:
    """Put an item into the cart."""
    await host.state.put(item)


@TARGET.input("ann", "bob")
async def look(host: Host) -> None:
    """Look up the price in the catalog."""
    await host.state.look()


@TARGET.input("ann", "bob", weight=0.5)
async def leave(host: Host) -> None:
    """Close the buyer's account."""
    await host.state.leave()


@TARGET.input("clerk", price=[2, 3])
async def reprice(host: Host, price: int) -> None:
    """Change the price of a pen."""
    await host.state.reprice(price)


CALLS = [
    ("web", "orders"),
    ("orders", "payments"),
    ("orders", "shipping"),
    ("shipping", "accounts"),
]
TARGET.fault("fail_after", "orders", "payments")
TARGET.fault("cut", "payments", "accounts")


@TARGET.external
def slow(draw: Draw) -> External:
    """Delay one random call between two services."""
    return delay(*draw.choice(CALLS), seconds=SLOW_SECONDS)


# ---- what must hold


def buyers(view: View) -> Iterator[NodeView]:
    """Yield the observed states of both buyers."""
    return (view[name] for name in ("ann", "bob"))


@TARGET.invariant(local=True)
def retries_do_not_multiply(view: View) -> str | None:
    """For one order, the accounts are asked three times at most."""
    for order, asked in view["payments"].asked.items():
        if asked > TRIES_MAX:
            return f"payments asked accounts {asked} times for order {order}"
    return None


@TARGET.invariant(local=True)
def charged_once(view: View) -> str | None:
    """No order is charged twice."""
    for order in view["payments"].charged:
        if view["payments"].charged.count(order) > 1:
            return f"payments charged order {order} twice"
    return None


@TARGET.invariant
def cart_keeps_items(view: View) -> Detail | None:
    """What the shop confirmed to have put into a cart is in it."""
    for customer in buyers(view):
        kept = view["carts"].items.get(customer.name, [])
        for item in customer.cart:
            if customer.cart.count(item) > kept.count(item):
                return Detail(
                    ("carts", customer.name),
                    f"{customer.name} put {customer.cart} into the cart: {kept}",
                )
    return None


@TARGET.quiescence
def prices_are_current(view: View) -> str | None:
    """Once the news of a price has arrived, the catalog says no older one."""
    known, price = view["catalog"].price, view["stock"].price
    if known in (None, price) or view["stock"].owes:
        return None
    return f"catalog says {known}, in stock a pen costs {price}"


def settled(view: View) -> bool:
    """Return whether the orders service has no order in progress and no unconfirmed call."""
    return not view["orders"].placing and not view["orders"].owes


@TARGET.invariant(local=True)
def cancelled_is_not_sent(view: View) -> str | None:
    """Shipping sends nothing of which it has heard that it was cancelled."""
    for order in view["shipping"].cancelled:
        if order in view["shipping"].parcels:
            return f"shipping sends order {order}, which was cancelled"
    return None


@TARGET.quiescence
def failed_holds_no_pen(view: View) -> str | None:
    """What is reserved belongs to an order that was placed."""
    for order in view["stock"].reserved:
        state = view["orders"].state[order]
        if settled(view) and state != "placed":
            return f"stock keeps a pen for order {order}, which is {state}"
    return None


@TARGET.quiescence
def failed_is_not_charged(view: View) -> str | None:
    """Who is told that an order has failed does not pay for it."""
    for customer in buyers(view):
        for order, state in customer.orders.items():
            if settled(view) and state == "failed" and order in view["payments"].charged:
                return f"{customer.name} was told that order {order} has failed, and payments charged it"
    return None


@TARGET.invariant(local=True)
def queue_goes_on(view: View) -> str | None:
    """No event is tried more than three times while others wait."""
    tries = view["shipping"].tries
    return f"shipping tries one event for the {tries}th time" if tries > TRIES_MAX else None


@TARGET.invariant(local=True)
def bought_is_found(view: View) -> str | None:
    """Who has bought something finds the order."""
    for customer in buyers(view):
        for order in customer.missing:
            return f"{customer.name} has bought order {order}, and web does not know it"
    return None


@TARGET.invariant(local=True)
def bought_is_sent(view: View) -> str | None:
    """No parcel is kept back because shipping may not ask for the address."""
    for order, status in view["shipping"].aside.items():
        if status == 401:
            return f"shipping does not send order {order}: its token has expired"
    return None
