"""A worker in a consumer group charges for orders, and may crash. This needs Kafka and `confluent-kafka`.

With `--set commit=before` an order is lost, and with `commit=after` one is charged twice. The default, which
commits the charge and the offset in one transaction, is correct.
"""

import demi

target = demi.processes(
    "kafka_orders",
    {
        "kafka": demi.server("kafka"),
        "worker": lambda commit: f"python worker.py {commit}",
        "shop": demi.script("python shop.py", ready="charged for order 0", within=30),
    },
    faults={"crash": ["worker"]},
    steps=1200,
    settings={"commit": "together"},
)
