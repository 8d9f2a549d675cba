"""Three Kafka nodes in KRaft mode, with the JVM options of Kafka's own start script.

`KAFKA_HOME` is a folder of its jars. With `--set acks=1`, an isolated partition leader loses writes.
"""

import os

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

import demi

LIBS = os.environ["KAFKA_HOME"]
OPTIONS = "-Xms1G -Xmx1G -XX:+UseG1GC -XX:MaxGCPauseMillis=20"
JAVA = f"java {OPTIONS} -cp '{LIBS}/*'"
START = (
    f"test -e data/meta.properties || {JAVA} kafka.tools.StorageTool format"
    f" -t AAAAAAAAAAAAAAAAAAAABA -c server.properties; exec {JAVA} kafka.Kafka server.properties"
)
CONFIG = """process.roles=broker,controller
node.id=ID
controller.quorum.voters=1@{n1}:9093,2@{n2}:9093,3@{n3}:9093
listeners=PLAINTEXT://{nID}:9092,CONTROLLER://{nID}:9093
controller.listener.names=CONTROLLER
log.dirs=data
min.insync.replicas=2
auto.create.topics.enable=false
"""


def connect(host, acks):
    common = {"bootstrap.servers": f"{host}:9092"}
    producer = Producer({**common, "acks": acks, "message.timeout.ms": 2500})
    consumer = Consumer(
        {**common, "group.id": "g", "enable.auto.commit": False, "enable.partition.eof": True}
    )
    return producer, consumer


def setup(host):
    admin = AdminClient({"bootstrap.servers": f"{host}:9092"})
    if "t" not in admin.list_topics(timeout=2).topics:
        admin.create_topics([NewTopic("t", 1, 3)])["t"].result()


def add(client, value):
    errors = []
    client[0].produce("t", str(value), on_delivery=lambda error, _: errors.append(error))
    client[0].flush(2.8)
    if errors != [None]:
        raise RuntimeError(errors)


def read(client):
    consumer, values = client[1], []
    consumer.assign([TopicPartition("t", 0, 0)])
    while (message := consumer.poll(2.5)) is not None:
        if not message.error():
            values.append(message.value())
        elif message.error().code() == KafkaError._PARTITION_EOF:
            consumer.unassign()
            return values
        else:
            raise KafkaException(message.error())
    raise TimeoutError


servers = {
    f"n{i}": demi.Server(
        ["sh", "-c", START], files={"server.properties": CONFIG.replace("ID", str(i))}
    )
    for i in (1, 2, 3)
}
target = demi.replicated(
    "kafka", servers, connect=connect, setup=setup, add=add, read=read, settings={"acks": "all"}
)
