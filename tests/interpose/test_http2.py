"""HTTP/2 and gRPC: calls are messages named by method and status, however the bytes are cut."""

from __future__ import annotations

import itertools

import pytest
from hypothesis import given
from hypothesis import strategies as st

from demi.conformance import check_framing
from demi.interpose.framing import http2
from demi.interpose.framing.base import Decoder
from demi.interpose.framing.http2 import PREFACE, Http2
from demi.interpose.framing.recognize import Framed, decode_for_display

hpack = pytest.importorskip("hpack", reason="hpack is not installed")

DATA, HEADERS, RESET, SETTINGS, PING, WINDOW, CONTINUATION = 0, 1, 3, 4, 6, 8, 9
END, ACK, END_HEADERS = 1, 1, 4


def frame(kind: int, flags: int = 0, stream: int = 0, body: bytes = b"") -> bytes:
    return len(body).to_bytes(3, "big") + bytes([kind, flags]) + stream.to_bytes(4, "big") + body


def message(body: bytes) -> bytes:
    return b"\0" + len(body).to_bytes(4, "big") + body


class Side:
    """Writes one direction, with the compression that goes with it."""

    def __init__(self) -> None:
        self._encoder = hpack.Encoder()

    def headers(self, stream: int, flags: int = 0, **fields: str) -> bytes:
        pairs = [
            (name.replace("__", ":").replace("_", "-"), value) for name, value in fields.items()
        ]
        return frame(HEADERS, END_HEADERS | flags, stream, self._encoder.encode(pairs))

    def call(self, stream: int, path: str) -> bytes:
        return self.headers(stream, __path=path, __method="POST", content_type="application/grpc")


def streams() -> tuple[bytes, bytes]:
    """Two calls at once, a stream of answers and a page."""
    client, server = Side(), Side()
    asked = (
        PREFACE + frame(SETTINGS) + client.call(1, "/db.KV/Put") + client.call(3, "/db.KV/Watch")
    )
    asked += frame(DATA, END, 1, message(b"\n\1a")) + frame(SETTINGS, ACK) + frame(DATA, END, 3)
    asked += client.headers(5, END, __path="/page?a=1", __method="GET")
    answered = (
        frame(SETTINGS) + server.headers(1, __status="200") + frame(DATA, 0, 1, message(b"\x08\7"))
    )
    answered += server.headers(1, END, grpc_status="0") + server.headers(3, __status="200")
    answered += frame(DATA, 0, 3, message(b"\n\3one")[:4]) + frame(
        DATA, 0, 3, message(b"\n\3one")[4:]
    )
    answered += frame(DATA, 0, 3, message(b"\n\3two")) + server.headers(3, END, grpc_status="5")
    answered += (
        server.headers(5, __status="200") + frame(DATA, 0, 5, b"<p>") + frame(DATA, END, 5, b"!")
    )
    return asked, answered


def said(decoder: Decoder, data: bytes) -> list[tuple[str, object]]:
    frames = decoder.feed(data)
    assert b"".join(one.data for one in frames) == data
    return [(one.label, decode_for_display(one.data)) for one in frames]


def test_a_call_is_a_message_and_so_is_each_one_of_a_stream() -> None:
    client, server = Http2().pair()
    asked, answered = streams()
    assert said(client, asked) == [
        ("KV/Put", {}),
        ("KV/Watch", {}),
        ("KV/Put", {"message": {"1": "a"}}),
        ("end KV/Watch", {}),
        ("GET /page", {"method": "GET", "path": "/page?a=1"}),
    ]
    assert said(server, answered) == [
        ("OK KV/Put", {"status": "OK", "message": {"1": 7}}),
        ("KV/Watch", {"message": {"1": "one"}}),
        ("NOT_FOUND KV/Watch", {"status": "NOT_FOUND", "message": {"1": "two"}}),
        ("200 GET /page", {"status": "200", "body": "<p>!"}),
    ]


def test_messages_do_not_depend_on_where_bytes_are_cut() -> None:
    asked, answered = streams()
    check_framing(Http2(), [asked])

    def server() -> Decoder:
        client, server = Http2().pair()
        client.feed(asked)
        return server

    check_framing(server, [answered])


def test_a_side_may_compress_with_a_larger_table() -> None:
    client = Side()
    client._encoder.header_table_size = 65_536  # as its peer allows in its settings
    said = PREFACE + frame(SETTINGS) + client.headers(1, END, __path="/a", __method="GET")
    assert [one.label for one in Http2().pair()[0].feed(said)] == ["GET /a"]


@given(st.binary(max_size=40), st.lists(st.integers(0, 500), max_size=6))
def test_no_byte_is_lost_when_something_else_follows(data: bytes, cuts: list[int]) -> None:
    stream = streams()[0] + data
    framed, out = Framed(Http2(), lambda why: None), b""
    at = sorted({min(cut, len(stream)) for cut in cuts} | {0, len(stream)})
    for i, (a, b) in enumerate(itertools.pairwise(at)):
        frames = framed.feed(stream[a:b]) + (framed.part() if i % 2 else [])
        out += b"".join(frame.data for frame in frames)
    assert out + b"".join(frame.data for frame in framed.rest()) == stream


def test_frames_without_a_call_are_messages_when_their_sender_waits() -> None:
    client = Side()
    framed = Framed(Http2(), print)
    assert framed.feed(PREFACE + frame(SETTINGS) + frame(WINDOW, body=b"\0\0\0\1")) == []
    assert [one.label for one in framed.part()] == ["settings+window_update"]
    assert framed.feed(frame(PING, ACK, body=b"12345678") + client.call(1, "/db.KV/Watch")) == []
    assert [one.label for one in framed.part()] == ["KV/Watch"]
    assert framed.feed(frame(DATA, 0, 1, message(b"\n\1a"))[:-1]) == []
    assert [one.label for one in framed.part()] == ["part"]
    assert framed.feed(b"a") == []
    assert framed.part() == [("KV/Watch", b"a")]
    assert [one.label for one in framed.feed(frame(RESET, 0, 1, b"\0\0\0\x08"))] == [
        "reset KV/Watch"
    ]


def test_protocol_buffers_are_read_without_their_schema() -> None:
    data = b"\n\1a\x12\4\n\2\xc3\xa9\x18\x96\1\x18\2\x25\1\0\0\0"
    assert http2.read_protobuf(data) == {"1": "a", "2": {"1": "é"}, "3": [150, 2], "4": 1}
    assert http2.read_protobuf(b"\xff\xff") == "ffff"
    assert http2.read_protobuf(b"\n\x7fshort") == "0a7f73686f7274"
