"""Protocols that are recognized: the same messages however the bytes are cut, named and readable."""

from __future__ import annotations

import itertools

import pytest
from hypothesis import given
from hypothesis import strategies as st

from demi.conformance import check_framing
from demi.interpose.framing.amqp import Amqp
from demi.interpose.framing.base import VALUE_MAX, Decoder, FramingError, WireProtocol, value_of
from demi.interpose.framing.databases import Postgres, Resp
from demi.interpose.framing.messaging import Maelstrom, Mqtt, Nats
from demi.interpose.framing.mongodb import Mongo
from demi.interpose.framing.mysql import MySql
from demi.interpose.framing.recognize import KNOWN, Framed, decode_for_display, streams

Said = list[tuple[str, object]]

SNAPSHOT = b"$5\r\nREDIS"
ENDLESS = b"$EOF:" + b"x" * 40 + b"\r\nREDIS" + b"x" * 40
REDIS = (
    b"*3\r\n$3\r\nset\r\n$1\r\na\r\n$2\r\n\r\n\r\n*1\r\n$4\r\nPING\r\nGET a\r\n",
    b"+OK\r\n-ERR no such key\r\n:7\r\n$2\r\nab\r\n$-1\r\n*-1\r\n*2\r\n$1\r\na\r\n*1\r\n:1\r\n"
    b"*3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$2\r\nhi\r\n%1\r\n+a\r\n#t\r\n_\r\n+PONG\r\n",
    [
        ("SET", ["set", "a", "\r\n"]),
        ("PING", ["PING"]),
        ("GET", ["GET", "a"]),
    ],
    [
        ("ok", "OK"),
        ("error", {"error": "ERR no such key"}),
        ("integer", 7),
        ("bulk", "ab"),
        ("nil", None),
        ("nil", None),
        ("array", ["a", [1]]),
        ("message", ["message", "c", "hi"]),
        ("map", {"a": "t"}),
        ("nil", None),
        ("pong", "PONG"),
    ],
)
REPLICA = (
    b"*3\r\n$5\r\nPSYNC\r\n$1\r\n?\r\n$2\r\n-1\r\n",
    b"+FULLRESYNC abc 0\r\n\n" + SNAPSHOT + b"*2\r\n$4\r\nINCR\r\n$1\r\na\r\n",
    [("PSYNC", ["PSYNC", "?", "-1"])],
    [
        ("fullresync", "FULLRESYNC abc 0"),
        ("line", []),
        ("rdb", "a snapshot of 9 bytes"),
        ("INCR", ["INCR", "a"]),
    ],
)
DISKLESS = (
    REPLICA[0],
    b"+FULLRESYNC abc 0\r\n" + ENDLESS + b"*1\r\n$4\r\nPING\r\n",
    REPLICA[2],
    [("fullresync", "FULLRESYNC abc 0"), ("rdb", "a snapshot of 92 bytes"), ("PING", ["PING"])],
)
NATS = (
    b'CONNECT {"verbose":false}\r\nPING\r\nSUB _INBOX.x7 1\r\nPUB orders.new _INBOX.x7 5\r\nhe\r\no\r\n'
    b"HPUB a 18 20\r\nNATS/1.0\r\nA: b\r\n\r\nhi\r\n",
    b'INFO {"server_id":"n"}\r\n+OK\r\nPONG\r\nMSG orders.new 1 2\r\nhi\r\nRMSG $G a 0\r\n\r\n'
    b"-ERR 'Unknown'\r\n",
    [
        ("CONNECT", {"CONNECT": {"verbose": False}}),
        ("PING", "PING"),
        ("SUB _INBOX", "SUB _INBOX.x7 1"),
        ("PUB orders.new", {"to": "orders.new _INBOX.x7", "data": "he\r\no"}),
        ("HPUB a", {"to": "a", "headers": ["NATS/1.0", "A: b"], "data": "hi"}),
    ],
    [
        ("INFO", {"INFO": {"server_id": "n"}}),
        ("ok", "+OK"),
        ("PONG", "PONG"),
        ("MSG orders.new", {"to": "orders.new 1", "data": "hi"}),
        ("RMSG a", {"to": "$G a", "data": ""}),
        ("error", "-ERR 'Unknown'"),
    ],
)
MQTT = (
    b"\x10\x0d\0\4MQTT\4\2\0\x3c\0\1c"
    b"\x82\x06\0\1\0\1a\1"
    b'\x32\x0b\0\1a\0\2{"n":1'
    b"\x30\x04\0\1a!"
    b"\xc0\0",
    b"\x20\x02\0\0\x90\x03\0\1\1\x40\x02\0\2\xd0\0",
    [
        ("CONNECT", {"version": 4, "client": "c"}),
        ("SUBSCRIBE", {"id": 1, "topics": ["a"]}),
        ("PUBLISH a", {"topic": "a", "qos": 1, "id": 2, "data": '{"n":1'}),
        ("PUBLISH a", {"topic": "a", "data": "!"}),
        ("PINGREQ", ""),
    ],
    [
        ("CONNACK", "0000"),
        ("SUBACK", {"id": 1, "codes": "01"}),
        ("PUBACK", {"id": 2}),
        ("PINGRESP", ""),
    ],
)
MQTT5 = (
    b"\x10\x11\0\4MQTT\5\2\0\x3c\3\x21\0\1\0\1c\x30\x07\0\1a\2\1\1!",
    b"\x20\x03\0\0\0",
    [("CONNECT", {"version": 5, "client": "c"}), ("PUBLISH a", {"topic": "a", "data": "!"})],
    [("CONNACK", "000000")],
)
ECHO = b'{"src": "c1", "dest": "n1", "body": {"type": "echo", "msg_id": 1}}\n'
ECHO_OK = b'{"src": "n1", "dest": "c1", "body": {"type": "echo_ok"}}\n'
MAELSTROM = (
    ECHO,
    ECHO_OK,
    [("echo", {"src": "c1", "dest": "n1", "body": {"type": "echo", "msg_id": 1}})],
    [("echo_ok", {"src": "n1", "dest": "c1", "body": {"type": "echo_ok"}})],
)


def small(kind: bytes, body: bytes = b"") -> bytes:
    return kind + (len(body) + 4).to_bytes(4, "big") + body


POSTGRES = (
    b"\0\0\0\x08\x04\xd2\x16\x2f"
    b"\0\0\0\x0d\0\3\0\0user\0"
    + small(b"Q", b"select 1\0")
    + small(b"P", b"\0INSERT INTO a\0\0\0")
    + small(b"B", b"\0\0")
    + small(b"E", b"\0\0\0\0\0")
    + small(b"S")
    + small(b"X"),
    b"N"
    + small(b"R", b"\0\0\0\0")
    + small(b"Z", b"I")
    + small(b"T", b"\0\0")
    + small(b"D", b"\0\2\0\0\0\1x\xff\xff\xff\xff")
    + small(b"C", b"SELECT 1\0")
    + small(b"Z", b"I")
    + small(b"E", b"SERROR\0Mno a\0\0")
    + small(b"Z", b"I"),
    [
        ("tls?", "tls?"),
        ("startup", "startup"),
        ("SELECT", {"sql": "select 1"}),
        ("INSERT", {"sql": "INSERT INTO a"}),
        ("terminate", "X"),
    ],
    [
        ("no tls", "no tls"),
        ("authentication", "RZ"),
        ("ok SELECT", {"rows": [["x", None]], "done": "SELECT 1"}),
        ("error", {"error": "no a"}),
    ],
)


def packet(number: int, body: bytes) -> bytes:
    return len(body).to_bytes(3, "little") + bytes([number]) + body


def mysql_talk(short: bool) -> tuple[bytes, bytes, Said, Said]:
    """short: answers have no end behind their columns, and an OK behind their rows."""
    can = (0x0208 | short << 24).to_bytes(4, "little")
    end = b"" if short else packet(9, b"\xfe\0\0\2\0")
    last = packet(9, b"\xfe\0\0\2\0\0\0" if short else b"\xfe\0\0\2\0")
    more = packet(9, b"\xfe\0\0\x0a\0\0\0" if short else b"\xfe\0\0\x0a\0")
    columns = packet(1, b"\2") + packet(2, b"\3def") + packet(3, b"\3def") + end
    asked = (
        packet(1, can + bytes(28) + b"root\0\0demi\0")
        + packet(0, b"\3select 1, null; select 2, 3")
        + packet(0, b"\3\0\1insert a")
        + packet(0, b"\3x")
        + packet(0, b"\x16select ?")
        + packet(0, b"\x19\1\0\0\0")
        + packet(0, b"\x0e")
        + packet(0, b"\1")
    )
    answered = (
        packet(0, b"\x0a8.4.0\0" + bytes(30))
        + packet(2, bytes(7))
        + columns
        + packet(5, b"\0011\xfb")
        + more
        + columns
        + packet(5, b"\0012\0013")
        + last
        + packet(1, b"\0\2\0\2\0\0\0")
        + packet(1, b"\xff\x28\4#42000no x")
        + packet(1, b"\0\1\0\0\0\0\0\1\0\0\0\0")
        + packet(2, b"\3def")
        + end
        + packet(1, bytes(7))
    )
    asks: Said = [
        ("login", "root"),
        ("SELECT", {"sql": "select 1, null; select 2, 3"}),
        ("INSERT", {"sql": "insert a"}),
        ("X", {"sql": "x"}),
        ("SELECT", {"sql": "select ?"}),
        ("close", b"\1\0\0\0".hex()),
        ("ping", ""),
        ("quit", ""),
    ]
    answers: Said = [
        ("hello", "8.4.0"),
        ("ok login", {}),
        ("ok SELECT", {"rows": [["1", None], ["2", "3"]]}),
        ("ok INSERT", {"changed": 2}),
        ("error", {"error": "no x"}),
        ("ok SELECT", {}),
        ("ok ping", {}),
    ]
    return asked, answered, asks, answers


def bson(*fields: bytes) -> bytes:
    body = b"".join(fields) + b"\0"
    return (len(body) + 4).to_bytes(4, "little") + body


def mongo(number: int, answered: int, *sections: bytes) -> bytes:
    body = bytes(4) + b"".join(sections)
    head = (16 + len(body), number, answered, 2013)
    return b"".join(one.to_bytes(4, "little") for one in head) + body


INSERT = b"\0" + bson(b"\2insert\0\2\0\0\0a\0", b"\3lsid\0" + bson())
DOCUMENTS = b"documents\0" + bson(b"\x10n\0\7\0\0\0", b"\4l\0" + bson(b"\x080\0\1"), b"\x0ax\0")
MONGO = (
    mongo(1, 0, INSERT, b"\1" + (len(DOCUMENTS) + 4).to_bytes(4, "little") + DOCUMENTS)
    + mongo(2, 0, b"\0" + bson(b"\x10ping\0\1\0\0\0")),
    mongo(8, 1, b"\0" + bson(b"\x10n\0\1\0\0\0", b"\1ok\0\0\0\0\0\0\0\xf0\x3f"))
    + mongo(9, 2, b"\0" + bson(b"\1ok\0" + bytes(8), b"\2errmsg\0\3\0\0\0no\0")),
    [
        ("insert", {"insert": "a", "documents": [{"n": 7, "l": [True], "x": None}]}),
        ("ping", {"ping": 1}),
    ],
    [("ok insert", {"n": 1, "ok": 1.0}), ("error", {"ok": 0.0, "errmsg": "no"})],
)


def amqp(kind: int, body: bytes, channel: int = 1) -> bytes:
    return bytes([kind, 0, channel]) + len(body).to_bytes(4, "big") + body + b"\xce"


AMQP = (
    b"AMQP\0\0\x09\1"
    + amqp(1, b"\0\x32\0\x0a\0\0\1q\0\0\0\0\0")
    + amqp(1, b"\0\x3c\0\x28\0\0\0\1q\0")
    + amqp(2, b"\0\x3c\0\0\0\0\0\0\0\0\0\2\0\0")
    + amqp(8, b"", 0)
    + amqp(3, b"4")
    + amqp(3, b"2")
    + amqp(8, b"", 0),
    amqp(1, b"\0\x0a\0\x0a", 0)
    + amqp(1, b"\0\x32\0\x0b\1q\0\0\0\0\0\0\0\1")
    + amqp(1, b"\0\x3c\0\x50\0\0\0\0\0\0\0\1\0"),
    [
        ("begin", "0.9.1"),
        ("queue.declare", {"queue": "q"}),
        ("basic.publish q", {"exchange": "", "key": "q", "data": 42}),
        ("heartbeat", ""),
    ],
    [
        ("connection.start", {}),
        ("queue.declare-ok", {"queue": "q", "messages": 0, "consumers": 1}),
        ("basic.ack", {"number": 1, "several": False}),
    ],
)
TALKS = {
    "postgres": (Postgres(), POSTGRES),
    "mysql": (MySql(), mysql_talk(False)),
    "mysql without ends": (MySql(), mysql_talk(True)),
    "mongodb": (Mongo(), MONGO),
    "amqp": (Amqp(), AMQP),
    "redis": (Resp(), REDIS),
    "a replica of redis": (Resp(), REPLICA),
    "a replica of redis without a disk": (Resp(), DISKLESS),
    "nats": (Nats(), NATS),
    "mqtt": (Mqtt(), MQTT),
    "mqtt 5": (Mqtt(), MQTT5),
    "maelstrom": (Maelstrom(), MAELSTROM),
}


def cut(decoder: Decoder, data: bytes) -> Said:
    frames = decoder.feed(data)
    assert b"".join(frame.data for frame in frames) == data
    return [(frame.label, decode_for_display(frame.data)) for frame in frames]


@pytest.mark.parametrize("name", TALKS)
def test_both_directions_are_recognized_named_and_readable(name: str) -> None:
    protocol, (asked, answered, asks, answers) = TALKS[name]
    server_first = protocol.begins(answered, True)
    assert server_first or protocol.begins(asked, False)
    client, server = streams(None)
    if server_first:  # it says who it is
        hello = protocol.pair()[1].feed(answered)[0].data
        assert cut(server, hello) == answers[:1]
        assert cut(client, asked) == asks
        assert cut(server, answered[len(hello) :]) == answers[1:]
    else:
        assert cut(client, asked) == asks
        assert cut(server, answered) == answers


@pytest.mark.parametrize("name", TALKS)
def test_messages_do_not_depend_on_where_bytes_are_cut(name: str) -> None:
    protocol, (asked, answered, _, _) = TALKS[name]
    check_framing(protocol, [asked])

    def server() -> Decoder:
        client, server = protocol.pair()
        client.feed(asked)
        return server

    check_framing(server, [answered])


@pytest.mark.parametrize(
    ("protocol", "data"), [(Resp(), b"\0"), (Mqtt(), b"\0"), (Nats(), b"PUB x x\r\n")]
)
def test_what_is_something_else_is_refused(protocol: WireProtocol, data: bytes) -> None:
    with pytest.raises(FramingError):
        protocol.pair()[1].feed(data)


def test_no_two_protocols_begin_alike() -> None:
    begun = [(talk[0], False) for name, (_, talk) in TALKS.items() if "mysql" not in name]
    for data, answers in [*begun, (NATS[1], True), (mysql_talk(True)[1], True)]:
        assert sum(type(one).begins(one, data, answers) for one in KNOWN) == 1


def test_a_class_in_place_of_its_framing_is_as_good() -> None:
    assert cut(streams(Resp)[1], b"+OK\r\n") == [("ok", "OK")]


@pytest.mark.parametrize(
    ("side", "writes", "labels"),
    [
        (0, [b"*2\r\n$3\r\nget\r\n$1\r\na\r\n"], ["GET"]),
        (0, [b"*2\r\n$3\r\nget\r\n$0\r\n\r\n"], ["GET"]),
        (0, [b"*2\r\n$3\r\nget\r\n"], []),
        (0, [b"*2\r\n$3\r\nget\r\n$4\r\na\r\n", b"b\r\n"], ["GET"]),
        (0, [b"*1\r\n$4\r\nPING\r\n" * 2], ["PING", "PING"]),
        (
            1,
            [b"+OK\r\n", b"$2\r\nab\r\n", b"$0\r\n\r\n", b"$-1\r\n"],
            ["ok", "bulk", "bulk", "nil"],
        ),
        (1, [b"$-1\r\n+", b"OK\r\n"], ["nil", "ok"]),
        (1, [b"*2\r\n", b"+OK\r\n", b"$2\r\nab\r\n"], ["array"]),
        (1, [b"+FULLRESYNC abc 0\r\n", SNAPSHOT + b"*1"], ["fullresync", "rdb"]),
    ],
)
def test_whole_writes_of_redis_give_the_same_messages_as_single_bytes(side, writes, labels):
    def decode(pieces):
        decoder = Resp().pair()[side]
        frames = [frame for piece in pieces for frame in decoder.feed(piece)]
        return [(label, data, decode_for_display(data)) for label, data in frames]

    assert decode(writes) == decode(bytes([byte]) for byte in b"".join(writes))
    assert [label for label, _, _ in decode(writes)] == labels


def test_a_long_value_is_cut_and_still_differs_from_others() -> None:
    one, other = (value_of(b"x" * 5000 + end) for end in (b"a", b"b"))
    assert one.startswith("x" * VALUE_MAX + "... (5001 bytes, crc32 ")
    assert one != other


@given(
    st.sampled_from(sorted(TALKS)),
    st.binary(max_size=40),
    st.lists(st.integers(0, 300), max_size=6),
)
def test_no_byte_is_lost_when_something_else_follows(
    name: str, data: bytes, cuts: list[int]
) -> None:
    protocol, (asked, answered, _, _) = TALKS[name]
    for side, stream in enumerate((asked + data, answered + data)):
        framed = Framed(lambda side=side: protocol.pair()[side], lambda why: None)
        out = b""
        at = sorted({min(cut, len(stream)) for cut in cuts} | {0, len(stream)})
        for i, (a, b) in enumerate(itertools.pairwise(at)):
            frames = framed.feed(stream[a:b]) + (framed.part() if i % 2 else [])
            out += b"".join(frame.data for frame in frames)
        assert out + b"".join(frame.data for frame in framed.rest()) == stream


def test_json_lines_are_recognized() -> None:
    client, server = streams(None)
    assert cut(client, b'{"type": "vote", "term": 2}\n{"n": 1}\n') == [
        ("vote", {"type": "vote", "term": 2}),
        ("line", {"n": 1}),
    ]
    assert cut(server, b'{"type": "ack"}\n') == [("ack", {"type": "ack"})]


@pytest.mark.parametrize("data", [b'{"type": "vote"}', b"{no json}\n"], ids=["no line", "no JSON"])
def test_what_is_not_taken_for_json_lines(data: bytes) -> None:
    assert [frame.label for frame in streams(None)[0].feed(data)] == ["chunk"]
