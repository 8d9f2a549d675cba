"""What real client libraries send is recognized, named and readable, with nothing said about the port."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from threading import Thread
from typing import Any

import pytest

from demi.interpose.framing.base import Decoder
from demi.interpose.framing.recognize import decode_for_display, streams

SECONDS = 20  # a client that waits longer for an answer has not understood it


class Heard:
    """A server of one connection, which answers by the label of what it was asked."""

    def __init__(self, answers: dict[str, bytes], default: bytes, greeting: bytes) -> None:
        self.said: list[tuple[str, Any]] = []
        self.answered: list[str] = []
        self._answers, self._default, self._greeting = answers, default, greeting
        self._listener = socket.create_server(("127.0.0.1", 0))
        self._listener.settimeout(SECONDS)
        self.port = self._listener.getsockname()[1]
        self.thread = Thread(target=self._serve, daemon=True)
        self.thread.start()

    def _serve(self) -> None:
        client, server = streams(None)
        with self._listener, self._listener.accept()[0] as connection:
            connection.settimeout(SECONDS)

            def answer(data: bytes) -> None:
                if data:
                    self.answered += [frame.label for frame in server.feed(data)]
                    connection.sendall(data)

            answer(self._greeting)
            while data := connection.recv(65536):
                for frame in client.feed(data):
                    self.said.append((frame.label, decode_for_display(frame.data)))
                    answer(self._answers.get(frame.label, self._default))


@contextmanager
def hearing(
    answers: dict[str, bytes], default: bytes = b"", greeting: bytes = b""
) -> Iterator[Heard]:
    heard = Heard(answers, default, greeting)
    yield heard
    heard.thread.join(SECONDS)


class Between:
    """Between a real client and a real server: what each of them said, as messages."""

    def __init__(self, port: int) -> None:
        self.said: list[tuple[str, Any]] = []
        self.answered: list[tuple[str, Any]] = []
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.port = self._listener.getsockname()[1]
        self._to = port
        self.thread = Thread(target=self._serve, daemon=True)
        self.thread.start()

    def _serve(self) -> None:
        asks, answers = streams(None)
        with self._listener, self._listener.accept()[0] as client:
            server = socket.create_connection(("127.0.0.1", self._to))
            back = Thread(target=self._pass, args=(server, client, answers, self.answered))
            back.start()
            self._pass(client, server, asks, self.said)
            back.join(SECONDS)
            server.close()

    def _pass(self, src: socket.socket, dst: socket.socket, decoder: Decoder, said: Any) -> None:
        with suppress(OSError):  # either side may end first
            while data := src.recv(65536):
                said += [
                    (frame.label, decode_for_display(frame.data)) for frame in decoder.feed(data)
                ]
                dst.sendall(data)
            dst.shutdown(socket.SHUT_WR)


def test_grpc() -> None:
    grpc = pytest.importorskip("grpc", reason="grpcio is not installed")
    pytest.importorskip("hpack", reason="hpack is not installed")

    def put(request: bytes, context: Any) -> bytes:
        if request == b"\n\1x":
            context.abort(grpc.StatusCode.NOT_FOUND, "no x")
        return b"\x08\7"

    def watch(request: bytes, context: Any) -> Iterator[bytes]:
        yield b"\n\3one"
        yield b"\n\3two"

    handlers = {
        "Put": grpc.unary_unary_rpc_method_handler(put),
        "Watch": grpc.unary_stream_rpc_method_handler(watch),
    }
    server = grpc.server(ThreadPoolExecutor(2))
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("db.KV", handlers)])
    between = Between(server.add_insecure_port("127.0.0.1:0"))
    server.start()
    with grpc.insecure_channel(f"127.0.0.1:{between.port}") as channel:
        call = channel.unary_unary("/db.KV/Put")
        assert call(b"\n\1a\x12\1b", timeout=SECONDS) == b"\x08\7"
        with pytest.raises(grpc.RpcError, match="no x"):
            call(b"\n\1x", timeout=SECONDS)
        got = list(channel.unary_stream("/db.KV/Watch")(b"", timeout=SECONDS))
    server.stop(None).wait(SECONDS)
    between.thread.join(SECONDS)
    assert got == [b"\n\3one", b"\n\3two"]
    assert [one for one in between.said if "/" in one[0]] == [
        ("KV/Put", {"message": {"1": "a", "2": "b"}}),
        ("KV/Put", {"message": {"1": "x"}}),
        ("KV/Watch", {"message": {}}),
    ]
    assert [one for one in between.answered if "/" in one[0]] == [
        ("OK KV/Put", {"status": "OK", "message": {"1": 7}}),
        ("NOT_FOUND KV/Put", {"status": "NOT_FOUND", "error": "no x"}),
        ("KV/Watch", {"message": {"1": "one"}}),
        ("OK KV/Watch", {"status": "OK", "message": {"1": "two"}}),
    ]


def test_compressed_websocket() -> None:
    pytest.importorskip("websockets", reason="websockets is not installed")
    from websockets.sync.client import connect
    from websockets.sync.server import serve

    def echo(connection: Any) -> None:
        for said in connection:
            connection.send(said)

    words = [
        '{"type": "join", "room": "a room with a long name"}',
        "a room with a long name",
        "a" * 300,
    ]
    with serve(echo, "127.0.0.1", 0) as server:
        Thread(target=server.serve_forever, daemon=True).start()
        between = Between(server.socket.getsockname()[1])
        with connect(f"ws://127.0.0.1:{between.port}", proxy=None) as client:
            for one in words:
                client.send(one)
                assert client.recv(SECONDS) == one
        between.thread.join(SECONDS)
        server.shutdown()
    said = [("join", {"type": "join", "room": "a room with a long name"})]
    said += [("text", words[1]), ("text", words[2]), ("close", {"code": 1000, "reason": ""})]
    assert between.said[1:] == said
    assert between.answered[1:] == said


def test_redis() -> None:
    redis = pytest.importorskip("redis", reason="redis-py is not installed")
    with hearing({"GET": b"$1\r\n7\r\n"}, b"+OK\r\n") as heard:
        client = redis.Redis(port=heard.port, protocol=2)
        assert client.set("a", 7)
        assert client.get("a") == b"7"
        client.close()
    assert heard.said[-2:] == [("SET", ["SET", "a", "7"]), ("GET", ["GET", "a"])]
    assert heard.answered[-2:] == ["ok", "bulk"]


@pytest.mark.parametrize("version", [4, 5])
def test_mqtt(version: int) -> None:
    mqtt = pytest.importorskip("paho.mqtt.client", reason="paho-mqtt is not installed")
    connected = b"\x20\x03\0\0\0" if version == 5 else b"\x20\x02\0\0"
    with hearing({"CONNECT": connected, "PUBLISH door": b"\x40\x02\0\1"}) as heard:
        client = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2, "me", protocol=version)
        client.connect("127.0.0.1", heard.port)
        client.loop_start()
        client.publish("door", '{"open": true}', qos=1).wait_for_publish(SECONDS)
        client.disconnect()
        client.loop_stop()
    assert heard.said[:2] == [
        ("CONNECT", {"version": version, "client": "me"}),
        ("PUBLISH door", {"topic": "door", "qos": 1, "id": 1, "data": {"open": True}}),
    ]
    assert heard.said[2][0] == "DISCONNECT"
    assert heard.answered == ["CONNACK", "PUBACK"]


def test_postgres() -> None:
    native = pytest.importorskip("pg8000.native", reason="pg8000 is not installed")
    ready = b"Z\0\0\0\5I"
    answers = {
        "startup": b"R\0\0\0\x08\0\0\0\0" + ready,
        "SELECT": b"T\0\0\0\x1a\0\1a\0\0\0\0\0\0\0\0\0\0\x17\0\4\xff\xff\xff\xff\0\0"
        b"D\0\0\0\x0b\0\1\0\0\0\0017"
        b"C\0\0\0\x0dSELECT 1\0" + ready,
        "terminate": b"",
    }
    with hearing(answers, ready) as heard:
        client = native.Connection("me", port=heard.port, host="127.0.0.1", ssl_context=False)
        assert client.run("SELECT a FROM b") == [[7]]
        client.close()
    assert ("SELECT", {"sql": "SELECT a FROM b"}) in heard.said
    assert heard.said[0][0] == "startup"
    assert heard.said[-1][0] == "terminate"
    assert "ok SELECT" in heard.answered


def test_nats() -> None:
    nats = pytest.importorskip("nats", reason="nats-py is not installed")
    info = b'INFO {"server_id":"x","version":"2.10.0","headers":true,"max_payload":1048576}\r\n'
    got: list[bytes] = []

    async def talk(port: int) -> None:
        client = await nats.connect(f"nats://127.0.0.1:{port}", allow_reconnect=False)
        inbox = await client.subscribe("orders.*")
        await client.publish("orders.new", b"tea")
        got.append((await inbox.next_msg(timeout=SECONDS)).data)
        await client.close()

    answers = {"PING": b"PONG\r\n", "PUB orders.new": b"MSG orders.new 1 3\r\ntea\r\n"}
    with hearing(answers, greeting=info) as heard:
        asyncio.run(talk(heard.port))
    assert got == [b"tea"]
    assert [label for label, _ in heard.said][:4] == [
        "CONNECT",
        "PING",
        "SUB orders.*",
        "PUB orders.new",
    ]
    assert heard.said[3][1] == {"to": "orders.new", "data": "tea"}
    assert heard.answered == ["INFO", "PONG", "MSG orders.new"]
