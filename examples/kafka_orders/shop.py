"""Place some orders, and check that each is charged exactly once."""

import os

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

broker = {"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"]}
admin = AdminClient(broker)
for created in admin.create_topics([NewTopic("orders", 1), NewTopic("charges", 1)]).values():
    created.result()
orders = range(12)
producer = Producer({**broker, "enable.idempotence": True})
for order in orders:
    producer.produce("orders", str(order))
producer.flush()
consumer = Consumer({**broker, "group.id": "shop", "enable.auto.commit": False})
consumer.assign([TopicPartition("charges", 0, 0)])
for order in orders:
    while (message := consumer.poll(1)) is None or message.error():
        pass
    charged = int(message.value())
    assert charged >= order, f"order {charged} is charged twice"
    assert charged == order, f"order {order} is lost"
    print("charged for order", order, flush=True)
