"""The shop's stateful aiohttp services: carts, stock and accounts."""

from __future__ import annotations

from typing import Any

from aiohttp import web

from demi.targets.shop.json_http import Client, done, expired, serve

IN_STOCK = 3


class Carts:
    """The carts service, which stores each buyer's cart with a version for optimistic locking."""

    def __init__(self, bug: str) -> None:
        self.items: dict[str, list[str]] = {}
        self.versions: dict[str, int] = {}
        self._blind = bug == "lost-update"

    async def get(self, request: web.Request) -> web.Response:
        """Respond with a buyer's cart and its version."""
        name = request.match_info["name"]
        items, version = self.items.get(name, []), self.versions.get(name, 0)
        return web.json_response({"items": items, "version": version})

    async def put(self, request: web.Request) -> web.Response:
        """Replace a buyer's cart, or respond 409 if its version is out of date."""
        name, cart = request.match_info["name"], await request.json()
        version = self.versions.get(name, 0)
        if cart["version"] != version and not self._blind:
            raise web.HTTPConflict
        self.items[name], self.versions[name] = cart["items"], version + 1
        return done()


async def carts(bug: str) -> Carts:
    """Start the carts service, and return its state."""
    made = Carts(bug)
    await serve({"GET /{name}": made.get, "PUT /{name}": made.put})
    return made


class Stock:
    """The stock service, which keeps the reservations and the price of a pen."""

    def __init__(self) -> None:
        self.reserved: list[str] = []
        self.released: set[str] = set()
        self.price = self.version = 1
        self._client = Client()
        self.owes = self._client.owes

    async def reserve(self, request: web.Request) -> web.Response:
        """Reserve a pen for an order, or respond 409 if none is left or the order was released."""
        order = (await request.json())["order"]
        if order in self.released or len(self.reserved) == IN_STOCK:
            raise web.HTTPConflict
        if order not in self.reserved:
            self.reserved.append(order)
        return done()

    async def release(self, request: web.Request) -> web.Response:
        """Release an order's pen permanently, so that a late reservation is also refused."""
        order = (await request.json())["order"]
        self.released.add(order)
        if order in self.reserved:
            self.reserved.remove(order)
        return done()

    async def costs(self, request: web.Request) -> web.Response:
        """Respond with the price and its version."""
        return web.json_response({"price": self.price, "version": self.version})

    async def change(self, request: web.Request) -> web.Response:
        """Set a new price, and notify the catalog in the background."""
        self.price, self.version = (await request.json())["price"], self.version + 1
        self._client.surely(f"catalog/changed/{self.version}", None)
        return done()


async def stock() -> Stock:
    """Start the stock service, and return its state."""
    made = Stock()
    await serve(
        {
            "POST /reserve": made.reserve,
            "POST /release": made.release,
            "GET /price": made.costs,
            "POST /price": made.change,
        }
    )
    return made


class Accounts:
    """The accounts service, which knows each buyer's card and address."""

    def __init__(self) -> None:
        self.names = ["ann", "bob"]

    def _known(self, request: web.Request) -> dict[str, Any]:
        """Return the account that the request names, or raise a 404."""
        name = request.match_info["name"]
        if name not in self.names:
            raise web.HTTPNotFound
        return {"name": name}

    async def card(self, request: web.Request) -> web.Response:
        """Respond with an account's card details."""
        return web.json_response(self._known(request))

    async def address(self, request: web.Request) -> web.Response:
        """Respond with an account's address, or 401 if the request's token has expired."""
        if expired(request.query["token"]):
            raise web.HTTPUnauthorized
        return web.json_response(self._known(request))

    async def close(self, request: web.Request) -> web.Response:
        """Delete an account."""
        self.names.remove(self._known(request)["name"])
        return done()


async def accounts() -> Accounts:
    """Start the accounts service, and return its state."""
    made = Accounts()
    await serve(
        {
            "GET /{name}/card": made.card,
            "GET /{name}/address": made.address,
            "DELETE /{name}": made.close,
        }
    )
    return made
