"""A FastAPI service with a database and Redis: an order is stored twice.

demi fuzz examples/orders.py
"""

import os

import httpx
import uvicorn

import demi
from demi.targets.redis_client import server


def prepare(host):  # runs before orders_app.py is imported
    os.environ["DATABASE_URL"] = "sqlite://"  # in memory
    os.environ["REDIS_URL"] = "redis://redis:6379?protocol=2"


async def redis():
    await server.serve(server.Store())


async def orders(host):
    app = host.state = host.module("orders_app")
    app.Base.metadata.create_all(app.engine)
    config = uvicorn.Config(app.app, host="0.0.0.0", port=8000, log_level="warning", lifespan="off")
    await uvicorn.Server(config).serve()


target = demi.services(
    "orders",
    {"redis": redis, "orders": orders, "ann": None},
    isolate=["orders_app"],
    prepare=prepare,
    items=(1, 3),
    life=4.0,
)


@target.input("ann", key=["k1", "k2"])
async def order(key):
    async with httpx.AsyncClient() as client:
        await client.post(f"http://orders:8000/orders/{key}")


@target.observe("orders")
def rows(app):
    with app.Session(app.engine) as session:
        return {"keys": tuple(session.scalars(app.select(app.Order.key)))}


@target.invariant
def one_order_per_key(view):
    """Each idempotency key creates at most one order."""
    keys = getattr(view["orders"], "keys", ())  # empty until the service has started
    return f"orders {keys}" if len(set(keys)) < len(keys) else None
