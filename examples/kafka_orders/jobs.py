"""Is each order charged exactly once? `demi explore` kills the worker at each of its requests to Kafka.

This needs Kafka and `confluent-kafka`. With `--set commit=before` an order is lost, and with `commit=after`
one is charged twice. The default, which commits the charge and the offset in one transaction, is correct.
"""

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

import demi


class Shop:
    """A client of the broker, with the charges that it has seen."""

    def __init__(self, host):
        broker = {"bootstrap.servers": host}
        self.producer = Producer({**broker, "enable.idempotence": True})
        self.consumer = Consumer({**broker, "group.id": "shop", "enable.auto.commit": False})
        self.consumer.assign([TopicPartition("charges", 0, 0)])
        self.charges = []


def setup(host):
    admin = AdminClient({"bootstrap.servers": host})
    for created in admin.create_topics([NewTopic("charges", 1), NewTopic("orders", 1)]).values():
        error = created.exception()
        if error and error.args[0].code() != KafkaError.TOPIC_ALREADY_EXISTS:
            raise error


def connect(host):
    return Shop(host)


def add(client, value):
    errors = []
    client.producer.produce("orders", str(value), on_delivery=lambda error, _: errors.append(error))
    client.producer.flush()
    if errors != [None]:
        raise KafkaException(*errors)


def read(client):
    messages = client.consumer.consume(1000, timeout=0.1)
    client.charges += [message.value() for message in messages if not message.error()]
    return client.charges


def worker(commit):
    return demi.Server(f"python worker.py {commit}", restart="always")


target = demi.replicated(
    "kafka_jobs",
    {"kafka": demi.server("kafka"), "worker": worker},
    endpoints=["kafka"],
    connect=connect,
    setup=setup,
    add=add,
    read=read,
    exactly_once=True,
    period=2,
    recovery=60,  # The worker needs some time for the backlog of a long outage.
    faults={"crash": ["worker"]},
    settings={"commit": "together"},
)
