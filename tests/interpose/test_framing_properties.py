"""Properties of every framing: splits do not matter, no bytes raise, and the work is linear in the size."""

from __future__ import annotations

import json
import sys
from itertools import pairwise

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.msgpack import encode

from demi.interpose.framing.base import Lines, length_prefixed
from demi.interpose.framing.http2 import Http2
from demi.interpose.framing.message_pack import MessagePack, with_message_pack
from demi.interpose.framing.recognize import decode_for_display, streams

from .test_protocols import TALKS

HTTP_REQUESTS = b"GET /a HTTP/1.1\r\n\r\nPOST /b HTTP/1.1\r\nContent-Length: 2\r\n\r\n{}"
CHUNKED_HEAD = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"
CHUNKED = CHUNKED_HEAD + b"2\r\nab\r\n1;x\r\nc\r\n0\r\n\r\n"
SETTINGS_AND_PING = b"\0\0\0\4\0\0\0\0\0" + b"\0\0\x08\6\0\0\0\0\0" + bytes(8)
VALUES = [
    {"op": "put", "data": b"\xff" * 40, "at": [-1, 2**40, 1.5]},
    [0, 7, "get", [None] * 20],
    3,
]
# name -> the framing (None: recognized), what the client sends, what the server sends
CONVERSATIONS = {
    **{name: (protocol, talk[0], talk[1]) for name, (protocol, talk) in TALKS.items()},
    "http": (None, HTTP_REQUESTS, CHUNKED * 2),
    "http2": (Http2(), b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + SETTINGS_AND_PING, SETTINGS_AND_PING),
    "msgpack": (MessagePack(), b"".join(map(encode, VALUES)), encode([1, 7, None, "x" * 300])),
    "lines": (Lines(b"\r\n"), b"a 1\r\n\r\nb\r2\r\n", b"ok\r\n"),
    "length prefix": (length_prefixed(2), b"\0\1a\0\0\0\3abc", b"\0\1b"),
}
REQUEST_LINE = len(b"GET /a HTTP/1.1\r\n")
FEW_EXAMPLES = settings(max_examples=settings().max_examples // 4)  # for each framing
cut_positions = st.lists(st.integers(0, 600), max_size=12)


def decode(framing, sides, cuts, failures):
    """Feed both directions in the given pieces, and return the messages and the rest of each."""
    if framing is None:  # HTTP is recognized by a whole first line
        cuts = [cut for cut in cuts if cut >= REQUEST_LINE]
    frames = []
    for stream, data in zip(streams(framing, failures.append), sides, strict=True):
        positions = sorted({0, len(data), *(cut for cut in cuts if cut < len(data))})
        found = [
            frame for low, high in pairwise(positions) for frame in stream.feed(data[low:high])
        ]
        frames.append(found + stream.rest())
    return frames


@pytest.mark.parametrize("name", CONVERSATIONS)
@FEW_EXAMPLES
@given(cuts=cut_positions)
def test_any_split_gives_the_same_messages(name, cuts):
    framing, *sides = CONVERSATIONS[name]
    failures = []
    assert decode(framing, sides, cuts, failures) == decode(framing, sides, [], failures)
    assert failures == []


@pytest.mark.parametrize("name", CONVERSATIONS)
@FEW_EXAMPLES
@given(
    damage=st.lists(st.tuples(st.integers(0, 600), st.binary(min_size=1, max_size=6)), max_size=4),
    cuts=cut_positions,
)
def test_damaged_streams_never_raise_and_lose_no_byte(name, damage, cuts):
    framing, *originals = CONVERSATIONS[name]
    sides = [bytearray(data) for data in originals]
    for position, junk in damage:
        for data in sides:
            start = position % len(data)
            data[start : start + len(junk)] = junk
    decoded = decode(framing, [bytes(data) for data in sides], cuts, [])
    for data, frames in zip(sides, decoded, strict=True):
        assert b"".join(frame.data for frame in frames) == data


@pytest.mark.parametrize("name", CONVERSATIONS)
@FEW_EXAMPLES
@given(sides=st.tuples(st.binary(max_size=200), st.binary(max_size=200)), cuts=cut_positions)
def test_arbitrary_bytes_never_raise_and_lose_no_byte(name, sides, cuts):
    for data, frames in zip(sides, decode(CONVERSATIONS[name][0], sides, cuts, []), strict=True):
        assert b"".join(frame.data for frame in frames) == data


def test_message_pack_is_named_and_shown():
    framing, *sides = CONVERSATIONS["msgpack"]
    requests = decode(framing, sides, [], [])[0]
    assert [frame.label for frame in requests] == ["put", "get", "message"]
    assert decode_for_display(requests[0].data) == {
        "op": "put",
        "data": "ff" * 40,
        "at": [-1, 2**40, 1.5],
    }
    assert with_message_pack((b"\0" + encode({"Term": 2})).hex()) == [0, {"Term": 2}]
    assert with_message_pack({"body": encode({"id": 1}).hex()}) == {"body": {"id": 1}}
    assert with_message_pack("000102810102") == "000102810102"
    length_prefixed = ((0xA7).to_bytes(8, "little") + encode({"op": "get"})).hex()
    assert with_message_pack(length_prefixed) == length_prefixed
    old_binary = b"\x82\xa4Term\x02\xa5Peers\xa2\x93\xff"  # bytes in the type for strings
    assert with_message_pack(old_binary.hex()) == {"Term": 2, "Peers": "93ff"}


@FEW_EXAMPLES
@given(data=st.binary(max_size=60))
def test_guessing_message_pack_never_raises(data):
    json.dumps(with_message_pack(data.hex()), allow_nan=False)


def postgres_rows(count):
    row = b"D" + (14).to_bytes(4, "big") + b"\0\1\0\0\0\4abcd"
    return row * count + b"Z\0\0\0\5I"


LARGE_RESPONSES = {
    "postgres": postgres_rows,
    "msgpack": lambda count: encode([{"a": 1}] * count),
    "redis": lambda count: b"*1\r\n*%d\r\n" % count + b"$4\r\nabcd\r\n" * count,
    "http": lambda count: CHUNKED_HEAD + b"4\r\nabcd\r\n" * count + b"0\r\n\r\n",
}


def count_calls(name, items):
    """Count the function calls that decoding one response takes when it arrives in small writes."""
    framing, request, _ = CONVERSATIONS[name]
    client, server = streams(framing)
    client.feed(request)
    server.feed(b"N" if name == "postgres" else b"")  # declines the offer of TLS
    data, frames, calls = LARGE_RESPONSES[name](items), [], [0]

    def profile(*_):
        calls[0] += 1

    sys.setprofile(profile)
    try:
        for start in range(0, len(data), 100):
            frames += server.feed(data[start : start + 100])
    finally:
        sys.setprofile(None)
    assert [frame.data for frame in frames] == [data]
    return calls[0]


@pytest.mark.parametrize("name", LARGE_RESPONSES)
def test_ten_times_the_size_takes_about_ten_times_the_work(name):
    assert count_calls(name, 1000) < 12 * count_calls(name, 100)
