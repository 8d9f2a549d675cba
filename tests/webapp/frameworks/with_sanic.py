import asyncio

import store
from sanic import Sanic, json

app = Sanic("shop")


@app.post("/items")
async def create(request):
    body = request.json
    return json(store.create(body["stock"]))


@app.post("/items/<item_id:int>/buy")
async def buy(request, item_id):
    return json(await asyncio.to_thread(store.buy, item_id))
