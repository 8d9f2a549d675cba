"""Charge for each order, and commit its offset `before` that, `after` it or `together` with it."""

import os
import sys
import time

from confluent_kafka import Consumer, Producer, TopicPartition

commit = sys.argv[1]
broker = {"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"]}
group = {"group.id": "billing", "group.instance.id": "worker", "auto.offset.reset": "earliest"}
consumer = Consumer({**broker, **group, "enable.auto.commit": False})
producer = Producer({**broker, "transactional.id": "worker"} if commit == "together" else broker)


def charge(order):
    time.sleep(0.2)  # It asks the bank.
    producer.produce("charges", order.value())
    producer.flush()
    time.sleep(0.2)  # It sends an email.


if commit == "together":
    producer.init_transactions()
while "orders" not in producer.list_topics().topics:
    time.sleep(0.5)
consumer.subscribe(["orders"])
while True:
    order = consumer.poll(1)
    if order is None or order.error():
        continue
    if commit == "before":
        consumer.commit(order, asynchronous=False)
        charge(order)
    elif commit == "after":
        charge(order)
        consumer.commit(order, asynchronous=False)
    else:
        producer.begin_transaction()
        charge(order)
        following = TopicPartition("orders", order.partition(), order.offset() + 1)
        producer.send_offsets_to_transaction([following], consumer.consumer_group_metadata())
        producer.commit_transaction()
