import json

import store
from werkzeug.routing import Map, Rule
from werkzeug.wrappers import Request, Response


class Shop:
    def __init__(self):
        self.urls = Map(
            [
                Rule("/items", endpoint="create", methods=["POST"]),
                Rule("/items/<int:item_id>/buy", endpoint="buy", methods=["POST"]),
            ]
        )

    def on_create(self, request):
        return store.create(request.json["stock"])

    def on_buy(self, request, item_id):
        return store.buy(item_id)

    def __call__(self, environ, start_response):
        endpoint, values = self.urls.bind_to_environ(environ).match()
        result = getattr(self, f"on_{endpoint}")(Request(environ), **values)
        return Response(json.dumps(result), mimetype="application/json")(environ, start_response)


app = Shop()
