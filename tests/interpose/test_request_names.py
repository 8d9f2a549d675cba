"""A request's name has what it addresses, and none of its values."""

import struct
from base64 import b64encode

import pytest

from demi.core.clusters.value_forms import list_encodings
from demi.interpose.framing.databases import Postgres, Resp
from demi.interpose.framing.request_names import name_request


def list_names(decoder, data):
    return [
        name for label, one in decoder.feed(data) for name in name_request(label, one, one.read)
    ]


@pytest.mark.parametrize(
    ("command", "name"),
    [
        ("RPUSH charges 700001", "RPUSH charges"),
        ("GET job:0f8fad5b-d9cb-469f-abcd-70867728950e:lock", "GET job:*:lock"),
        ("EVALSHA 1f2e 1 jobs 700001", "EVALSHA jobs"),
        ("EVAL script 0 secret", "EVAL"),
        ("AUTH secret", "AUTH"),
    ],
)
def test_a_command_of_redis_is_named_by_its_key(command, name):
    assert list_names(Resp()(), f"{command}\r\n".encode()) == [name]


def test_a_prepared_statement_is_named_when_it_is_executed():
    def pack(**bodies):
        return b"".join(k.encode() + struct.pack(">i", len(v) + 4) + v for k, v in bodies.items())

    decoder = Postgres()()
    decoder.feed(struct.pack(">ii", 8, 196608))
    assert list_names(decoder, pack(P=b"s\0insert into charges values ($1)\0", S=b"")) == []
    assert list_names(decoder, pack(B=b"\0s\0", E=b"\0", S=b"")) == ["INSERT charges"]


@pytest.mark.parametrize("prefix", [b"", b"[", b"[["])
def test_a_value_is_recognized_in_base64(prefix):
    assert any(form in b64encode(prefix + b"700001]]") for form in list_encodings(700001))
