"""The ready-made Kafka broker, and the decoding of its messages."""

import os
import re
import shutil
import struct
from pathlib import Path

import pytest
from needs import KAFKA_HOME
from starter import run_demi

import demi
from demi.core.errors import TargetError
from demi.interpose.framing.kafka import Kafka
from demi.interpose.framing.recognize import decode_for_display, streams
from demi.servers.kafka import POM, find_jars

EXAMPLE = Path(__file__).parents[2] / "examples" / "kafka_orders"


@pytest.fixture
def kafka(monkeypatch):
    monkeypatch.setenv("KAFKA_HOME", str(KAFKA_HOME))


@pytest.fixture
def connection(kafka):
    protocol = Kafka()
    (jar,) = (jar for jar in find_jars() if jar.name.startswith("kafka-clients"))
    protocol.note_jar(jar.name, str(jar))
    return streams(None, pytest.fail, known=[protocol])


def request(key, version, body=b""):
    return struct.pack(">ihhih", 11 + len(body), key, version, 7, 1) + b"c" + body


def test_missing_jars_give_the_command_that_brings_them(monkeypatch, tmp_path):
    monkeypatch.setenv("KAFKA_HOME", str(tmp_path))
    with pytest.raises(TargetError) as raised:
        demi.server("kafka")
    assert f"mvn -q -f {POM}" in raised.value.remedy and POM.is_file()


def test_a_damaged_jar_loses_only_the_decoding():
    protocol = Kafka()
    protocol.note_jar("kafka-clients.jar", __file__)
    assert not protocol.begins(request(18, 0), False)


@pytest.mark.slow
def test_a_refused_commit_shows_its_topic_offset_and_error(connection):
    partition = struct.pack(">ih6sii", 1, 6, b"orders", 1, 3)
    body = struct.pack(">hcihc", 1, b"g", 5, 1, b"m") + partition + struct.pack(">qh", 42, -1)
    (asked,) = connection[0].feed(request(8, 5, body))
    assert asked.label == "OffsetCommit orders"
    assert decode_for_display(asked.data)["Topics"][0]["Partitions"] == [
        {"PartitionIndex": 3, "CommittedOffset": 42}
    ]
    response = struct.pack(">iii", 10 + len(partition), 7, 0) + partition + struct.pack(">h", 27)
    (answer,) = (frame for byte in response for frame in connection[1].feed(bytes([byte])))
    assert answer.label == "error OffsetCommit"
    assert "REBALANCE_IN_PROGRESS" in str(decode_for_display(answer.data))


@pytest.mark.slow
@pytest.mark.parametrize(("version", "why"), [(99, "has no schema"), (5, "does not follow")])
def test_an_unknown_request_loses_only_its_own_decoding(connection, version, why):
    unknown, known = connection[0].feed(request(8, version) + request(18, 0))
    assert (unknown.label, known.label) == ("request OffsetCommit", "ApiVersions")
    assert why in decode_for_display(unknown.data)["undecoded"]


@pytest.mark.slow
@pytest.mark.needs("ptrace", "java")
@pytest.mark.parametrize(
    ("commit", "error"),
    [
        pytest.param("before", "is lost|scripts_end", marks=pytest.mark.always),
        ("after", "is charged twice"),
        ("together", ""),
    ],
)
def test_the_example(kafka, tmp_path, commit, error):
    shutil.copytree(EXAMPLE, tmp_path, dirs_exist_ok=True)
    # The search stops at its first find. One run in four fails, and the path of the jars decides which.
    runs = 60 if error else 6
    words = f"fuzz target.py --seed 1 -j 1 --no-minimize -n {runs} --set commit={commit}"
    done = run_demi(words.split(), tmp_path, dict(os.environ))
    assert done.returncode == bool(error), done.stdout + done.stderr
    report = " ".join(done.stdout.split())
    assert re.search(error, report)  # If the last order is lost, the shop waits for ever.
    assert commit != "before" or re.search(
        r"had last sent (\w+( \w+)?, then )*OffsetCommit", report
    )


@pytest.mark.soak
@pytest.mark.needs("ptrace", "java")
@pytest.mark.parametrize("commit", ["before", "together"])
def test_the_worker_is_killed_at_its_requests(kafka, commit):
    result = demi.explore(
        str(EXAMPLE / "jobs.py"), settings={"commit": commit}, max_executions=4, minimize=False
    )
    assert result.exit_code == (commit == "before"), result.blind
    for found in result.violations:
        assert found.run.violation.detail.point.waiting[0].startswith("charge (worker.py:")
