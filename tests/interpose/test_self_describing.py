"""Binary messages are decoded only if they say what their fields are, and never executed."""

import gzip
import os
import pickle
import struct
import tracemalloc
import zlib
from argparse import Namespace
from collections import deque

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from demi.interpose.framing.descriptors import Descriptors, read_descriptors
from demi.interpose.framing.self_describing import MAX_BYTES, decode_message

VOTE = {"type": "vote", "term": 3, "log": [[b"\0x", None], [1.5, True]]}


def field(number, value):
    if isinstance(value, int):
        return bytes([number << 3, value])
    return bytes([number << 3 | 2, len(value)]) + value


def member(name, number, kind, label=1, type_name=b""):
    parts = enumerate((name, b"", number, label, kind, type_name), 1)
    return field(2, b"".join(field(*part) for part in parts if part[1]))


def proto_file(*names):
    members = member(b"type", 1, 14, 1, b".raft.Type") + member(b"term", 2, 4)
    members += member(b"deltas", 3, 17, 3)
    messages = b"".join(field(4, field(1, name) + members) for name in names)
    enum = field(5, field(1, b"Type") + field(2, field(1, b"MsgVote") + field(2, 5)))
    return field(1, b"raft.proto") + field(2, b"raft") + messages + enum


PROTOBUF = field(1, 5) + field(2, 3) + field(3, b"\1\2")
RAFT = Descriptors([proto_file(b"Message")])


def decode(data, descriptors=RAFT):
    return decode_message(data.hex(), lambda: descriptors)


def with_length(data, size=4, order="little"):
    return len(data).to_bytes(size, order) + data


@pytest.mark.parametrize("protocol", [2, 3, 4, 5])
def test_pickles_are_read_behind_lengths_and_compression(protocol):
    data = with_length(zlib.compress(pickle.dumps(VOTE, protocol)))
    content = VOTE | {"log": [["0078", None], ["1.5", True]]}
    assert decode(data) == ("vote", content)
    assert decode(data * 2) == ("vote", [content] * 2)
    assert decode(data[:-1]) is None
    assert decode(pickle.dumps(Namespace(term=3), protocol))[1]["term"] == 3


def test_a_pickle_is_not_executed(tmp_path):
    class Creates:
        def __reduce__(self):
            return os.mkdir, (str(tmp_path / "made"),)

    assert decode(pickle.dumps(Creates()))[0] == "mkdir"
    assert not (tmp_path / "made").exists()


@pytest.mark.parametrize("embed", [bytes, lambda file: gzip.compress(file, mtime=0)])
def test_protobuf_is_named_by_the_descriptors_in_a_program(tmp_path, embed):
    (tmp_path / "server").write_bytes(b"code" + embed(proto_file(b"Message")) + b"\0more code")
    (tmp_path / "empty").touch()
    descriptors = read_descriptors(str(tmp_path / name) for name in ("server", "empty", "absent"))
    message = with_length(PROTOBUF, 8, "big")
    chunk = b"%x\r\n%s\r\n" % (len(message), message)
    assert decode(chunk, descriptors) == (
        "MsgVote",
        {"type": "MsgVote", "term": 3, "deltas": [-1, 1]},
    )


def test_no_field_is_guessed():
    assert decode(PROTOBUF, Descriptors([])) is None
    assert decode(PROTOBUF, Descriptors([proto_file(b"One", b"Other")])) is None
    assert decode(PROTOBUF + field(4, 1)) is None
    assert decode((2).to_bytes(8, "little") * 4) is None


def test_different_messages_look_different():
    assert decode(field(1, 6) + PROTOBUF[2:])[1]["type"] == 6
    assert decode(pickle.dumps(deque([1])))[1]["items"] == [1]
    assert decode(pickle.dumps({1: "a", "1": "b"}))[1] == {"1": "a", "'1'": "b"}
    granted = member(b"granted", 2, 8)[2:] + field(9, 0)  # It belongs to the first oneof.
    members = member(b"time", 1, 1) + field(2, granted) + member(b"share", 3, 2)
    known = Descriptors([field(2, b"a") + field(4, field(1, b"Vote") + members)])
    data = (
        b"\x09" + struct.pack("<d", 1700000901.5) + field(2, 0) + b"\x1d" + struct.pack("<f", 0.1)
    )
    assert known.decode(data)[1] == {"time": "1700000901.5", "granted": False, "share": "0.1"}


def test_a_message_that_would_expand_stays_as_it_is():
    cyclic, doubled = [], []
    cyclic.append(cyclic)
    for _ in range(15):
        doubled = [doubled] * 9
    messages = [
        pickle.dumps(cyclic),
        pickle.dumps(doubled),
        pickle.dumps(bytes(MAX_BYTES)),
        b"\x80\4\x8e" + (1 << 40).to_bytes(8, "little"),
        with_length(zlib.compress(pickle.dumps(bytes(4 << 20)))),
        with_length(b"[" * 5000 + b"]" * 5000),
        with_length(b"\x81\xa2ab" * 400 + b"\0"),
    ]
    tracemalloc.start()
    try:
        assert [*map(decode, messages)] == [None] * len(messages)
        assert tracemalloc.get_traced_memory()[1] < 1 << 20
    finally:
        tracemalloc.stop()


@given(
    st.sampled_from([pickle.dumps(VOTE, 2), pickle.dumps(VOTE), PROTOBUF]),
    st.integers(0, 80),
    st.binary(max_size=4),
)
def test_a_damaged_message_is_left_alone_or_can_be_stored(data, place, damage):
    found = decode(data[:place] + damage + data[place + 1 :])
    assert found is None or msgspec.json.decode(msgspec.json.encode(found)) == [*found]
