from contextlib import asynccontextmanager

import stock
from arq import create_pool
from fastapi import FastAPI


@asynccontextmanager
async def lifespan(app):
    app.state.queue = await create_pool()
    yield


app = FastAPI(lifespan=lifespan)


async def ship(context):
    stock.ship()


class Settings:
    functions = (ship,)


@app.post("/orders")
async def order():
    await app.state.queue.enqueue_job("ship")


@app.post("/deliveries")
def deliver():
    stock.deliver()
