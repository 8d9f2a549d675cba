"""Two FastAPI services, served by uvicorn and called with httpx: a payment is made twice.

demi fuzz examples/two_services.py                     # a lost response causes a second payment
demi fuzz examples/two_services.py --set keyed=true    # the bank deduplicates: no violation
"""

import itertools

import httpx
import uvicorn
from fastapi import FastAPI

import demi

PORT = 8000

# The services: plain FastAPI.


class Account:
    def __init__(self):
        self.payments = []


async def serve(app):
    config = uvicorn.Config(app, host="0.0.0.0", port=PORT, log_level="warning", lifespan="off")
    await uvicorn.Server(config).serve()


async def bank(host, keyed):
    account = host.state = Account()
    app = FastAPI()

    @app.post("/pay/{order}")
    async def pay(order: int):
        if not keyed or order not in account.payments:
            account.payments.append(order)
        return {"paid": True}

    await serve(app)


async def shop():
    app = FastAPI()
    client = httpx.AsyncClient(base_url=f"http://bank:{PORT}")
    orders = itertools.count(1)

    @app.post("/buy/{item}")
    async def buy(item: str):
        order = next(orders)
        answer = await client.post(f"/pay/{order}")
        if answer.status_code >= 500:  # retry
            answer = await client.post(f"/pay/{order}")
        return {"item": item, **answer.json()}

    await serve(app)


# The target.

NODES = {"shop": shop, "bank": bank, "alice": None, "bob": None}
target = demi.services("two_services", NODES, settings={"keyed": False}, items=(1, 3), life=4.0)
target.fault("fail_after", "shop", "bank")


@target.input("alice", "bob", item=["pen", "book"])
async def buy(item):
    async with httpx.AsyncClient() as client:
        await client.post(f"http://shop:{PORT}/buy/{item}")


@target.invariant(local=True)
def paid_once(view):
    """Every order is paid once."""
    payments = view["bank"].payments
    return f"payments of orders {payments}" if len(set(payments)) < len(payments) else None
