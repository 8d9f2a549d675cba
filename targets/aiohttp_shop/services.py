"""Three plain aiohttp services that call one another: a shop, its stock and its payments.

The `variant` decides how the shop handles a purchase:

    oversell       checks the stock, charges, and then takes an item (check, then act)
    double-charge  reserves first, and retries a failed charge that may have gone through
    fixed          reserves first, retries with an idempotency key, and releases on failure
"""

from __future__ import annotations

from dataclasses import dataclass, field

import aiohttp
from aiohttp import web

PORT = 8080
RETRIES = 2


@dataclass
class Stock:
    """The state of the stock service: how many items are left and how many were sold."""

    left: int
    sold: int = 0


@dataclass
class Payments:
    """The state of the payment service: the orders charged, and the idempotency keys seen."""

    charged: list[str] = field(default_factory=list)
    keys: set[str] = field(default_factory=set)


def stock_app(stock: Stock) -> web.Application:
    """Build the stock service, with the routes GET /left and POST /take, /reserve and /release."""

    async def left(request: web.Request) -> web.Response:
        """Handle GET /left: report how many items are in stock."""
        return web.json_response({"left": stock.left})

    async def take(request: web.Request) -> web.Response:
        """Handle POST /take: sell one item without checking the stock."""
        stock.left -= 1
        stock.sold += 1
        return web.json_response({"left": stock.left})

    async def reserve(request: web.Request) -> web.Response:
        """Handle POST /reserve: sell one item, or respond 409 if none is left."""
        if stock.left <= 0:
            return web.json_response({"error": "sold out"}, status=409)
        return await take(request)

    async def release(request: web.Request) -> web.Response:
        """Handle POST /release: put a reserved item back in stock."""
        stock.left += 1
        stock.sold -= 1
        return web.json_response({"left": stock.left})

    app = web.Application()
    app.router.add_get("/left", left)
    app.router.add_post("/take", take)
    app.router.add_post("/reserve", reserve)
    app.router.add_post("/release", release)
    return app


def payment_app(payments: Payments) -> web.Application:
    """Build the payment service, whose route is POST /charge with {"order": id}."""

    async def charge(request: web.Request) -> web.Response:
        """Handle POST /charge: charge the order, unless its Idempotency-Key was seen before."""
        order = (await request.json())["order"]
        key = request.headers.get("Idempotency-Key", "")
        if not key or key not in payments.keys:
            payments.charged.append(order)
            payments.keys.add(key)
        return web.json_response({"paid": order})

    app = web.Application()
    app.router.add_post("/charge", charge)
    return app


class Shop:
    """The shop service. POST /buy responds 200 on success, 409 if sold out and 502 if payment failed."""

    def __init__(self, variant: str, session: aiohttp.ClientSession) -> None:
        self.bought: list[str] = []
        self._session = session
        self._racy = variant == "oversell"
        self._keyed = variant == "fixed"

    def app(self) -> web.Application:
        """Build the aiohttp application with the shop's route."""
        app = web.Application()
        app.router.add_post("/buy", self.buy)
        return app

    async def buy(self, request: web.Request) -> web.Response:
        """Handle POST /buy: reserve an item and charge the order."""
        order = (await request.json())["order"]
        if self._racy:
            return await self._check_then_act(order)
        if await self._post("stock", "/reserve") != 200:
            return web.json_response({"error": "sold out"}, status=409)
        if not await self._charge(order):
            if self._keyed:
                await self._post("stock", "/release")
            return web.json_response({"error": "payment failed"}, status=502)
        return self._bought(order)

    async def _check_then_act(self, order: str) -> web.Response:
        """Buy in the racy way: check the stock, charge, and only then take the item."""
        async with self._session.get(f"http://stock:{PORT}/left") as answer:
            left = (await answer.json())["left"]
        if left <= 0:
            return web.json_response({"error": "sold out"}, status=409)
        if not await self._charge(order):
            return web.json_response({"error": "payment failed"}, status=502)
        await self._post("stock", "/take")
        return self._bought(order)

    async def _charge(self, order: str) -> bool:
        """Charge an order, with retries, and return whether it succeeded."""
        headers = {"Idempotency-Key": order} if self._keyed else {}
        for _ in range(RETRIES):
            if await self._post("payment", "/charge", {"order": order}, headers) == 200:
                return True
        return False

    async def _post(
        self, service: str, path: str, body: object = None, headers: dict[str, str] | None = None
    ) -> int:
        """POST to another service, and return the status code, or 0 after a connection error."""
        url = f"http://{service}:{PORT}{path}"
        try:
            async with self._session.post(url, json=body, headers=headers) as answer:
                await answer.read()
                return answer.status
        except aiohttp.ClientError:
            return 0

    def _bought(self, order: str) -> web.Response:
        """Record an order as bought, and return the success response."""
        self.bought.append(order)
        return web.json_response({"bought": order})


async def serve(app: web.Application) -> None:
    """Start serving an aiohttp application on the services' common port."""
    runner = web.AppRunner(app, access_log=None)
    await runner.setup()
    await web.TCPSite(runner, "0.0.0.0", PORT).start()
