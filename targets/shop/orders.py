"""The services that an order goes through: orders, payments, shipping.  Plain aiohttp.

An order is a saga (Garcia-Molina and Salem, SIGMOD 1987): each step has a compensation, which is repeated
until it is answered.  What was compensated stays so, also for a step that arrives late.
"""

from __future__ import annotations

import asyncio
from itertools import count
from typing import Any

from aiohttp import web

from demi.targets.shop.json_http import Client, done, serve, sign

TRIES = 2  # of a payment
DELIVERIES = 3  # of an event, before somebody has to look at it
PLACING, PLACED, FAILED, CANCELLED = "placing", "placed", "failed", "cancelled"


class Orders:
    """The orders service. `placing` counts the orders in progress, and `owes` lists unconfirmed calls."""

    def __init__(self, bug: str) -> None:
        self.state: dict[str, str] = {}
        self.placing = 0
        self._bug = bug
        self._client = Client()
        self.owes = self._client.owes

    async def place(self, request: web.Request) -> web.Response:
        """Place an order: reserve a pen, charge it and notify shipping, or compensate if a step fails."""
        order = await request.json()
        name = order["order"]
        if name in self.state:  # it was cancelled before it came
            raise web.HTTPConflict
        self.state[name] = PLACING
        self.placing += 1
        status, _ = await self._client.ask("POST", "stock/reserve", order)
        if status == 200:
            status = await self._charge(order)
        self.placing -= 1
        if status == 200 and self.state[name] == PLACING:
            self.state[name] = PLACED
            self._tell(order, PLACED, 1)
            return done()
        if self.state[name] == PLACING:
            self.state[name] = FAILED
        if status in (200, 402) or self._bug != "missing-compensation":
            self._undo(name)
        raise web.HTTPConflict

    async def _charge(self, order: dict[str, object]) -> int:
        """Ask the payments service to charge an order, with one retry, and return the last status."""
        status = 0
        for number in range(TRIES):
            key = f"{order['order']}/{number}" if self._bug == "double-charge" else order["order"]
            status, _ = await self._client.ask("POST", "payments/charge", {**order, "key": key})
            if status in (200, 402):
                break
        return status

    def _undo(self, name: str) -> None:
        """Compensate an order by refunding it and releasing its pen."""
        self._client.surely("payments/refund", {"order": name})
        self._client.surely("stock/release", {"order": name})

    def _tell(self, order: dict[str, object], state: str, number: int) -> None:
        """Send a numbered order event to shipping, retrying until it is accepted."""
        self._client.surely("shipping/events", {**order, "state": state, "number": number})

    async def cancel(self, request: web.Request) -> web.Response:
        """Cancel an order, even one that is still being placed or has not arrived yet."""
        name = request.match_info["order"]
        if self.state.get(name) == PLACED:
            self._undo(name)
            self._tell({"order": name}, CANCELLED, 2)
        self.state[name] = CANCELLED
        return done()

    async def show(self, request: web.Request) -> web.Response:
        """Respond with an order's state, or 404."""
        name = request.match_info["order"]
        if name not in self.state:
            raise web.HTTPNotFound
        return web.json_response({"state": self.state[name]})


async def orders(bug: str) -> Orders:
    """Start the orders service, and return its state."""
    made = Orders(bug)
    await serve(
        {"POST /place": made.place, "POST /cancel/{order}": made.cancel, "GET /{order}": made.show}
    )
    return made


class Payments:
    """The payments service. `asked` counts the calls to the accounts service for each order."""

    def __init__(self, bug: str) -> None:
        self.charged: list[str] = []
        self.refunded: set[str] = set()
        self.asked: dict[str, int] = {}
        self._keys: set[str] = set()
        self._tries = 3 if bug == "retry-storm" else 1
        self._client = Client()

    async def charge(self, request: web.Request) -> web.Response:
        """Check the buyer's card, and charge the order once per idempotency key."""
        order = await request.json()
        name, status = order["order"], 0
        for _ in range(self._tries):
            self.asked[name] = self.asked.get(name, 0) + 1
            status, _ = await self._client.ask("GET", f"accounts/{order['name']}/card")
            if status in (200, 404):
                break
        if status == 404:
            raise web.HTTPPaymentRequired
        if status != 200:
            raise web.HTTPServiceUnavailable
        if name in self.refunded:
            raise web.HTTPConflict
        if order["key"] not in self._keys:
            self._keys.add(order["key"])
            self.charged.append(name)
        return done()

    async def refund(self, request: web.Request) -> web.Response:
        """Refund an order permanently, so that a late charge is also refused."""
        name = (await request.json())["order"]
        self.refunded.add(name)
        self.charged = [charged for charged in self.charged if charged != name]
        return done()


async def payments(bug: str) -> Payments:
    """Start the payments service, and return its state."""
    made = Payments(bug)
    await serve({"POST /charge": made.charge, "POST /refund": made.refund})
    return made


class Shipping:
    """The shipping service, which processes order events sequentially.

    Attributes:
        tries: The attempts so far at the current event.
        aside: The orders whose events were given up, with the last status.
    """

    def __init__(self, bug: str) -> None:
        self.parcels: dict[str, str] = {}
        self.cancelled: list[str] = []
        self.aside: dict[str, int] = {}
        self.tries = 0
        self._newest: dict[str, int] = {}
        self._bug = bug
        self._events: asyncio.Queue[dict[str, Any]] = asyncio.Queue()
        self._client = Client()

    async def events(self, request: web.Request) -> web.Response:
        """Accept an order event, and queue it for the worker."""
        self._events.put_nowait(await request.json())
        return done()

    async def parcel(self, request: web.Request) -> web.Response:
        """Respond with the state of an order's parcel, or 404."""
        order = request.match_info["order"]
        if order not in self.parcels:
            raise web.HTTPNotFound
        return web.json_response({"state": "sent"})

    async def work(self) -> None:
        """Process queued events forever, retrying each a few times before setting it aside."""
        while True:
            event = await self._events.get()
            for self.tries in count(1):
                status = await self._deliver(event)
                if status == 200:
                    break
                if self.tries == DELIVERIES and self._bug != "poison-message":
                    self.aside[event["order"]] = status
                    break
                await asyncio.sleep(1)
            self.tries = 0

    async def _deliver(self, event: dict[str, Any]) -> int:
        """Process one order event by cancelling or sending its parcel, and return an HTTP status."""
        order, number = event["order"], event["number"]
        if number < self._newest.get(order, 0) and self._bug != "out-of-order":
            return 200
        self._newest[order] = number
        if event["state"] == CANCELLED:
            self.cancelled.append(order)
            self.parcels.pop(order, None)
            return 200
        token = event["token"] if self._bug == "expired-token" else sign("shipping")
        place = f"accounts/{event['name']}/address?token={token}"
        status, address = await self._client.ask("GET", place)
        if status == 200:
            self.parcels[order] = address["name"]
        return status


async def shipping(bug: str) -> Shipping:
    """Start the shipping service and its worker, and return its state."""
    made = Shipping(bug)
    await serve({"POST /events": made.events, "GET /parcels/{order}": made.parcel})
    asyncio.get_running_loop().create_task(made.work())
    return made
