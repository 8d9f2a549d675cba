"""The service in orders_app.py as a native process, with a SQLite file and a real Redis server.

demi fuzz examples/orders_installed.py --max-time 5m
"""

import sys

import demi

ASK = "curl -s --retry 9 --retry-connrefused"  # retry until the service is up

target = demi.processes(
    "orders_installed",
    {
        "redis": demi.Server("redis-server r.conf", files={"r.conf": "hz 1\nprotected-mode no\n"}),
        "orders": demi.Server(
            f"{sys.executable} orders_app.py",
            environment={
                "DATABASE_URL": "sqlite:///orders.db",
                "REDIS_URL": "redis://{redis}:6379",
            },
        ),
        "ann": None,
        "bob": None,
    },
    items=(2, 3),
    steps=90,
    postfix=[demi.input("ann", "report")],
)


@target.input("ann", "bob", key=["k1", "k2"])
def order(key):
    return f"{ASK} -X POST http://{{orders}}:8000/orders/{key}"


@target.input("ann", weight=0.1)
def report():
    return f"{ASK} http://{{orders}}:8000/orders"


@target.history
def one_order_per_key(operations):
    """Each idempotency key creates at most one order."""
    for one in operations:
        if one.f == "report" and one.result and len(set(one.result)) < len(one.result):
            return f"orders {one.result}"
