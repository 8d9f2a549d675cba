"""Target `etcd`: what its servers say to one another has names."""

from __future__ import annotations

from typing import Any

from demi.targets.etcd.peers import Peers


def chunk(data: bytes) -> bytes:
    return b"%x\r\n%s\r\n" % (len(data), data)


def number(value: int) -> bytes:
    return value.to_bytes(8, "big")


def stream(name: str, *pieces: bytes) -> list[tuple[str, Any]]:
    """(label, message) of each piece of an answer that goes on."""
    asks, answers = Peers().pair()
    asks.feed(f"GET /raft/stream/{name}/1 HTTP/1.1\r\nHost: x\r\n\r\n".encode())
    answers.feed(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n")
    answers.pause(0)  # type: ignore[attr-defined]
    frames = [frame for piece in pieces for frame in answers.feed(chunk(piece))]
    return [(label, data.read(data)) for label, data in frames]  # type: ignore[attr-defined]


def test_messages_of_raft_are_named_by_their_type() -> None:
    vote, heartbeat = b"\x08\x05\x10\x02", b"\x08\x08\x10\x02"
    assert stream("message", number(4) + vote, number(4) + heartbeat) == [
        ("vote", {"1": 5, "2": 2}),
        ("heartbeat", {"1": 8, "2": 2}),
    ]
    entry = b"\x10\x07"
    assert stream(
        "msgapp",
        b"\0",
        b"\1" + number(1) + number(2) + entry + number(9),
        b"\2" + number(4) + b"\x08\x03\x10\x01",
    ) == [("link alive", []), ("append", {"2": 7}), ("append", {"1": 3, "2": 1})]
