"""Start one Kafka broker, which is also its own controller, from the jars in `KAFKA_HOME`."""

from __future__ import annotations

import os
import shlex
from collections.abc import Sequence
from pathlib import Path

from demi.core.errors import TargetError
from demi.interpose.processes.programs.program import Server
from demi.servers.installed import require_program

POM = Path(__file__).with_name("kafka-pom.xml")
_SETTINGS = (
    "process.roles=broker,controller",
    "node.id=1",
    "controller.quorum.voters=1@localhost:9093",
    "controller.listener.names=CONTROLLER",
    "listeners=PLAINTEXT://0.0.0.0:9092,CONTROLLER://localhost:9093",
    "advertised.listeners=PLAINTEXT://localhost:9092",
    "log.dirs=data",
    "offsets.topic.replication.factor=1",
    "transaction.state.log.replication.factor=1",
    "transaction.state.log.min.isr=1",
    # The rest saves time and memory, and changes nothing that a broker promises.
    "offsets.topic.num.partitions=1",
    "transaction.state.log.num.partitions=1",
    "group.initial.rebalance.delay.ms=0",
    "num.network.threads=1",
    "num.io.threads=2",
    "log.cleaner.dedupe.buffer.size=2097152",
    "log.index.size.max.bytes=65536",
    "metadata.max.idle.interval.ms=0",
)
_LOG4J_1 = """log4j.rootLogger=INFO, out
log4j.appender.out=org.apache.log4j.ConsoleAppender
log4j.appender.out.layout=org.apache.log4j.SimpleLayout
"""
_JAVA = (
    "java -Xmx512m -XX:+UseSerialGC -XX:TieredStopAtLevel=1"
    " -Dlog4j2.level=INFO -Dorg.apache.logging.log4j.level=INFO"
)
"""The broker must log that it is ready: through Log4j 2 from release 4 on, and through Log4j 1 before."""


def find_jars() -> list[Path]:
    """Return the jars of an unpacked release, or of a plain folder. Raises TargetError without them."""
    home = os.environ.get("KAFKA_HOME", "")
    for folder in (Path(home, "libs"), Path(home)) if home else ():
        if any(folder.glob("kafka_*.jar")):
            return sorted(folder.resolve().glob("*.jar"))
    why = f"KAFKA_HOME={home} has no kafka_*.jar" if home else "KAFKA_HOME is not set"
    raise TargetError(
        f"Kafka is not installed: {why}",
        remedy="set it to an unpacked release, or install the jars with: export KAFKA_HOME=$PWD/kafka; "
        f"mvn -q -f {shlex.quote(str(POM))} dependency:copy-dependencies",
    )


def kafka_server(settings: Sequence[str] = ()) -> Server:
    """Describe a broker with further lines of its configuration file."""
    class_path = ":".join([*map(str, find_jars()), "."])
    require_program("java")
    start = (
        f"test -e data/meta.properties || {_JAVA} kafka.tools.StorageTool format"
        f" -t AAAAAAAAAAAAAAAAAAAABA -c server.properties && exec {_JAVA} kafka.Kafka server.properties"
    )
    lines = "".join(f"{line}\n" for line in (*_SETTINGS, *settings))
    return Server(
        ["sh", "-c", start],
        files={"server.properties": lines, "log4j.properties": _LOG4J_1},
        environment={"CLASSPATH": class_path},
    )
