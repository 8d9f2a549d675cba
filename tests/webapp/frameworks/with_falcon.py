import falcon
import store


class Items:
    def on_post(self, req, resp):
        resp.media = store.create(req.get_media()["stock"])

    def on_post_buy(self, req, resp, item_id):
        resp.media = store.buy(item_id)


app = falcon.App()
app.add_route("/items", Items())
app.add_route("/items/{item_id:int}/buy", Items(), suffix="buy")
