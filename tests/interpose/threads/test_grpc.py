"""Faults at calls of gRPC between programs with threads: a client pays again when an answer is lost."""

from __future__ import annotations

from pathlib import Path

import pytest
from systems import play

import demi
from demi.core.events import External
from demi.interpose.threads.program import Program
from demi.interpose.threads.world import ThreadsWorld

pytest.importorskip("hpack")
pytest.importorskip("grpclib.server")  # loaded here already, and each node still needs its own

BANK = """
import asyncio, threading
from grpclib.client import Channel, UnaryUnaryMethod
from grpclib.const import Cardinality, Handler
from grpclib.exceptions import GRPCError, StreamTerminatedError
from grpclib.server import Server
PAID = []
class Plain:
    __content_subtype__ = "proto"
    def encode(self, message, message_type): return message
    def decode(self, data, message_type): return data
class Bank:
    async def pay(self, stream):
        PAID.append(await stream.recv_message())
        await stream.send_message(b"\\n\\4paid")
    def __mapping__(self):
        return {"/shop.Bank/Pay": Handler(self.pay, Cardinality.UNARY_UNARY, bytes, bytes)}
async def bank():
    server = Server([Bank()], codec=Plain())
    await server.start("0.0.0.0", 50051)
    await server.wait_closed()
async def ann():
    channel = Channel("bank", 50051, codec=Plain())
    for _ in range(2):
        try:
            await UnaryUnaryMethod(channel, "/shop.Bank/Pay", bytes, bytes)(b"\\n\\3ann")
            break
        except (GRPCError, StreamTerminatedError, OSError): pass
    channel.close()
def serve(): asyncio.run(bank())
def idle(): threading.Event().wait()
def pay(): asyncio.run(ann())
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("faults", "paid", "calls"),
    [
        ([], 1, [("ann/1", 200)]),
        ([demi.fail_after("ann", "bank")], 2, [("ann/1", 0), ("ann/2", 200)]),
    ],
)
def test_a_retry_pays_twice_where_the_answer_was_lost(
    tmp_path: Path, faults: list[External], paid: int, calls: list[tuple[str, int]]
) -> None:
    file = tmp_path / "money.py"
    file.write_text(BANK)
    world = ThreadsWorld(
        {"ann": Program(f"{file}:idle"), "bank": Program(f"{file}:serve")},
        inputs={"pay": lambda modules, args: modules["money"].pay()},
        observe=lambda threads, modules: len(modules["money"].PAID),
    )
    try:
        world.reset(1)
        play(world, [demi.input("ann", "pay"), *faults], 200)
        view = world.observe()
        assert view.state(1) == paid
        assert [(one.id, one.status) for one in view.calls("bank Bank/Pay")] == calls
    finally:
        world.close()
