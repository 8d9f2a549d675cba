"""Faults at calls of gRPC between held processes: a client pays again when an answer is lost."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Any

import pytest
from systems import play

import demi
from demi.core.errors import TargetError
from demi.core.events import External
from demi.core.target import configure
from demi.scheduler.execute import Subject

pytest.importorskip("hpack")
pytest.importorskip("grpclib")

PLAIN = """
import asyncio, sys
class Plain:
    __content_subtype__ = "proto"
    def encode(self, message, message_type): return message
    def decode(self, data, message_type): return data
"""
BANK = """
from grpclib.const import Cardinality, Handler
from grpclib.server import Server
class Bank:
    async def pay(self, stream):
        await stream.recv_message()
        await stream.send_message(b"\\n\\4paid")
    def __mapping__(self):
        return {"/shop.Bank/Pay": Handler(self.pay, Cardinality.UNARY_UNARY, bytes, bytes)}
async def main():
    bank = Server([Bank()], codec=Plain())
    await bank.start("0.0.0.0", 50051)
    await bank.wait_closed()
asyncio.run(main())
"""
PAY = """
from grpclib.client import Channel, UnaryUnaryMethod
from grpclib.exceptions import GRPCError, StreamTerminatedError
async def main():
    channel = Channel(sys.argv[1], 50051, codec=Plain())
    for _ in range(2):
        try:
            await UnaryUnaryMethod(channel, "/shop.Bank/Pay", bytes, bytes)(b"\\n\\3ann")
            break
        except (GRPCError, StreamTerminatedError, OSError): pass
    channel.close()
asyncio.run(main())
"""


def run(fault: External) -> list[tuple[str, int, int, int]]:
    """Each call: its id, how often it was served, the status given, and the one that the client got."""
    server = demi.Server([sys.executable, "bank.py"], files={"bank.py": PLAIN + BANK})
    target = demi.processes("bank", {"bank": server, "ann": None}, steps=400)

    @target.input("ann")
    def pay() -> list[str]:
        return [sys.executable, "-c", PLAIN + PAY, "{bank}"]

    world = Subject(target.target, configure(target.target)).world
    try:
        world.reset(1)
        play(world, [demi.input("ann", "pay"), fault], 100)
        calls = world.observe().calls("bank Bank/Pay")
        return [(one.id, len(one.served), one.given, one.status) for one in calls]
    finally:
        world.close()


PAIR = ("ann", "bank")
AGAIN = ("ann/2", 1, 200, 200)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("fault", "calls"),
    [
        (demi.fail_after(*PAIR), [("ann/1", 1, 200, 0), AGAIN]),
        *(
            pytest.param(fault, calls, marks=pytest.mark.slow)
            for fault, calls in (
                (demi.reset_midway(*PAIR), [("ann/1", 1, 200, 0), AGAIN]),
                (demi.fail_before(*PAIR), [("ann/1", 0, 0, 0), AGAIN]),
                (demi.refuse(*PAIR), [("ann/1", 1, 200, 200)]),  # before there is a call
                (demi.slow_body(*PAIR, seconds=1), [("ann/1", 1, 200, 200)]),
            )
        ),
    ],
)
def test_a_retry_pays_twice_where_only_the_answer_was_lost(
    programs: Path, fault: External, calls: Any
) -> None:
    assert run(fault) == calls


@pytest.mark.slow
@pytest.mark.parametrize("fault", [demi.duplicate(*PAIR), demi.wrong_status(*PAIR, status=503)])
def test_what_http2_cannot_do_is_refused_by_name(programs: Path, fault: External) -> None:
    with pytest.raises(
        TargetError, match=r"(duplicate|wrong_status) cannot be applied to .*Bank/Pay"
    ):
        run(fault)
