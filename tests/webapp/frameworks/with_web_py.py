import json

import store
import web


class Items:
    def POST(self):
        form = web.input()
        return json.dumps(store.create(int(form.stock)))


class Purchases:
    def POST(self, item_id):
        return json.dumps(store.buy(item_id))


app = web.application(
    ("/items", "Items", r"/items/(\d+)/buy", "Purchases"), globals(), autoreload=False
)
