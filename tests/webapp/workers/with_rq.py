import stock
from flask import Flask
from rq import Queue

app, queue = Flask(__name__), Queue(connection=stock.store)


@app.post("/orders")
def order():
    queue.enqueue(stock.ship)
    return {}


@app.post("/deliveries")
def deliver():
    stock.deliver()
    return {}
