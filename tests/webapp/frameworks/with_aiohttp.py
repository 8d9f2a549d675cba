import asyncio

import store
from aiohttp import web

routes = web.RouteTableDef()


@routes.post("/items")
async def create(request):
    body = await request.json()
    return web.json_response(store.create(body["stock"]))


@routes.post("/items/{item_id}/buy")
async def buy(request):
    return web.json_response(await asyncio.to_thread(store.buy, request.match_info["item_id"]))


app = web.Application()
app.add_routes(routes)
