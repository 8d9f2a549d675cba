"""What buyers talk to: the web site and the catalog, two FastAPI services on uvicorn."""

from __future__ import annotations

from typing import Any

import uvicorn
from fastapi import FastAPI, HTTPException

from demi.targets.shop.json_http import IDLE_SECONDS, PORT, Client, sign

PATIENCE = 1.5  # seconds that a buyer is kept waiting; an order may take longer
FAILED, BOUGHT, UNKNOWN = "failed", "bought", "unknown"


async def serve(app: FastAPI) -> None:
    """Start uvicorn for an app, without its main loop, which would wake ten times a second."""
    config = uvicorn.Config(
        app,
        host="0.0.0.0",
        port=PORT,
        log_level="warning",
        lifespan="off",
        timeout_keep_alive=int(IDLE_SECONDS),
    )
    config.load()
    server = uvicorn.Server(config)
    server.lifespan = config.lifespan_class(config)
    await server.startup()


async def web(bug: str) -> None:
    """Start the web front end, which handles carts and orders."""
    app = FastAPI()
    client = Client(PATIENCE)

    @app.post("/cart/{name}/{item}")
    async def put(name: str, item: str) -> dict[str, Any]:
        """Add an item to a cart, retrying if it was changed concurrently."""
        status = 409
        while status == 409:
            status, cart = await client.ask("GET", f"carts/{name}")
            if status == 200:
                more = {"items": [*cart["items"], item], "version": cart["version"]}
                status, _ = await client.ask("PUT", f"carts/{name}", more)
        return {"put": status == 200}

    @app.post("/buy/{name}/{order}")
    async def buy(name: str, order: str) -> dict[str, str]:
        """Place an order. If the outcome is unclear, cancel it before reporting a failure."""
        body = {"order": order, "name": name, "token": sign(name)}
        status, _ = await client.ask("POST", "orders/place", body)
        if status == 200:
            return {"state": BOUGHT}
        if status == 409 or bug == "timeout-budget":
            return {"state": FAILED}
        # It was not answered in time, and may be placed all the same.
        status, _ = await client.ask("POST", f"orders/cancel/{order}")
        return {"state": FAILED if status == 200 else UNKNOWN}

    @app.post("/cancel/{order}")
    async def cancel(order: str) -> dict[str, bool]:
        """Ask the orders service to cancel an order."""
        status, _ = await client.ask("POST", f"orders/cancel/{order}")
        return {"cancelled": status == 200}

    @app.get("/orders/{order}")
    async def track(order: str) -> dict[str, Any]:
        """Return an order's state from shipping, or from orders if shipping does not know it yet."""
        status, parcel = await client.ask("GET", f"shipping/parcels/{order}")
        if status == 404 and bug != "stale-read":
            status, parcel = await client.ask("GET", f"orders/{order}")
        if status != 200:
            raise HTTPException(404 if status == 404 else 503)
        return {"state": parcel["state"]}

    await serve(app)


class Cache:
    """The catalog's cached price (None if invalid), and the newest price version announced to it."""

    def __init__(self) -> None:
        self.price: int | None = None
        self.version = 0


async def catalog(host: Any, bug: str) -> None:
    """Start the catalog service, which caches the price of a pen."""
    app = FastAPI()
    client = Client(PATIENCE)
    cache = host.state = Cache()

    @app.get("/price")
    async def price() -> dict[str, int]:
        """Return the cached price, or fetch it from the stock service and cache it if it is current."""
        if cache.price is not None:
            return {"price": cache.price}
        status, now = await client.ask("GET", "stock/price")
        if status != 200:
            raise HTTPException(503)
        if now["version"] >= cache.version or bug == "stale-cache":
            cache.price = now["price"]
        return {"price": now["price"]}

    @app.post("/changed/{version}")
    async def changed(version: int) -> dict[str, bool]:
        """Invalidate the cached price, because a newer version exists."""
        if version > cache.version:
            cache.price, cache.version = None, version
        return {"done": True}

    await serve(app)
