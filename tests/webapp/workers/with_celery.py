import stock
from celery import Celery
from flask import Flask

app, queue = Flask(__name__), Celery("shop", broker=stock.URL)
ship = queue.task(stock.ship)


@app.post("/orders")
def order():
    ship.delay()
    return {}


@app.post("/deliveries")
def deliver():
    stock.deliver()
    return {}
