import store
from bottle import Bottle, request

app = Bottle()


@app.post("/items")
def create():
    return store.create(request.json["stock"])


@app.post("/items/<item_id:int>/buy")
def buy(item_id):
    return store.buy(item_id)
