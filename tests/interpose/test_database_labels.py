"""Labels of database messages."""

from __future__ import annotations

import struct

import pytest

from demi.interpose.framing.databases import Postgres
from demi.interpose.framing.mongodb import Mongo
from demi.interpose.framing.mysql import MySql


def startup(minor):
    return struct.pack(">iHH", 9, 3, minor) + b"\0"


def postgres_label(protocol, sql):
    client, _ = protocol.pair()
    query = b"Q" + struct.pack(">i", len(sql) + 5) + sql + b"\0"
    return [frame.label for frame in client.feed(startup(0) + query)][-1]


def mysql_label(protocol, sql):
    client, _ = protocol.pair()
    (frame,) = client.feed((len(sql) + 1).to_bytes(3, "little") + b"\0\3" + sql)
    return frame.label


@pytest.mark.parametrize(("label", "protocol"), [(postgres_label, Postgres), (mysql_label, MySql)])
def test_a_leading_comment_is_not_the_label(label, protocol):
    sql = b"/* route='/a' */ /**/ -- why\n update t set n = 1 /* end */"
    assert label(protocol(), sql) == "UPDATE"


def test_postgres_protocol_3_2_is_recognized():
    assert Postgres().begins(startup(2), False)
    assert [frame.label for frame in Postgres().pair()[0].feed(startup(2))] == ["startup"]


def test_a_write_that_mongodb_could_not_replicate_is_an_error():
    fields = b"\x10ok\0" + struct.pack("<i", 1) + b"\x03writeConcernError\0\5\0\0\0\0" + b"\0"
    body = bytes(5) + struct.pack("<i", len(fields) + 4) + fields
    reply = struct.pack("<4i", len(body) + 16, 2, 1, 2013) + body
    assert [frame.label for frame in Mongo().pair()[1].feed(reply)] == ["error"]
