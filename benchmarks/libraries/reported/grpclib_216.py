"""grpclib #216: calls hang after the connection was lost."""

import asyncio
from types import SimpleNamespace

from grpclib.client import Channel, UnaryUnaryMethod
from grpclib.const import Cardinality, Handler
from grpclib.encoding.base import CodecBase
from grpclib.server import Server

import demi


class Raw(CodecBase):
    __content_subtype__ = "raw"

    def encode(self, message, message_type):
        return message

    def decode(self, data, message_type):
        return data


class Echo:
    async def call(self, stream):
        message = await stream.recv_message()
        await asyncio.sleep(0.5)
        await stream.send_message(message)

    def __mapping__(self):
        return {"/Echo/Call": Handler(self.call, Cardinality.UNARY_UNARY, bytes, bytes)}


async def server():
    running = Server([Echo()], codec=Raw())
    await running.start("0.0.0.0", 700)
    await running.wait_closed()


async def client(host):
    host.state = state = SimpleNamespace(open=0)
    call = UnaryUnaryMethod(Channel("server", 700, codec=Raw()), "/Echo/Call", bytes, bytes)

    async def counted():
        state.open += 1
        try:
            await call(b"hello")
        finally:
            state.open -= 1

    await asyncio.gather(counted(), return_exceptions=True)
    await asyncio.gather(*(counted() for _ in range(120)), return_exceptions=True)


target = demi.services(
    "grpclib_216", {"server": server, "client": client}, faults=["cut"], items=(1, 1), steps=2000
)


@target.eventually
def calls_end(view):
    return f"{view['client'].open} calls hang" if view["client"] and view["client"].open else None
