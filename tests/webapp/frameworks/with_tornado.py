import asyncio

import store
from tornado.web import Application, RequestHandler


class Items(RequestHandler):
    def post(self):
        self.write(store.create(int(self.get_argument("stock"))))


class Purchases(RequestHandler):
    async def post(self, item_id):
        self.write(await asyncio.to_thread(store.buy, item_id))


app = Application([("/items", Items), (r"/items/(\d+)/buy", Purchases)], xsrf_cookies=True)
