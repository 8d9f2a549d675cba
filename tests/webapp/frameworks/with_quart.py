import asyncio

import store
from quart import Quart, jsonify, request

app = Quart(__name__)


@app.post("/items")
async def create():
    body = await request.get_json()
    return jsonify(store.create(body["stock"]))


@app.post("/items/<int:item_id>/buy")
async def buy(item_id):
    return jsonify(await asyncio.to_thread(store.buy, item_id))
