"""Faults at calls of gRPC between two asyncio services, with grpclib as it comes."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest
from systems import play

import demi
from demi.core.errors import TargetError
from demi.core.events import External
from demi.fuzzer.plan import FuzzPlan
from demi.fuzzer.run import drain_events, search
from demi.interpose.asyncio.host import Service
from demi.interpose.asyncio.world import AsyncioWorld
from demi.scheduler.execute import Subject

pytest.importorskip("hpack")
pytest.importorskip("grpclib")
PORT, PAIR = 50051, ("client", "server")


class Plain:
    """Messages are bytes: no generated code is needed."""

    __content_subtype__ = "proto"

    def encode(self, message: bytes, message_type: Any) -> bytes:
        return message

    def decode(self, data: bytes, message_type: Any) -> bytes:
        return data


class Bank:
    """Each `Pay` adds one to the state of its host."""

    def __init__(self, host: Any) -> None:
        self.host = host

    def __mapping__(self) -> dict[str, Any]:
        from grpclib.const import Cardinality, Handler

        return {"/shop.Bank/Pay": Handler(self.pay, Cardinality.UNARY_UNARY, bytes, bytes)}

    async def pay(self, stream: Any) -> None:
        await stream.recv_message()
        self.host.state += 1
        await stream.send_message(b"\n\4paid")


async def server(host: Any) -> None:
    from grpclib.server import Server

    host.state = 0
    bank = Server([Bank(host)], codec=Plain())
    await bank.start("0.0.0.0", PORT)
    await bank.wait_closed()


async def client(host: Any) -> None:
    host.state = ()


async def pay(host: Any, args: Any) -> None:
    """Pays, and tries once more after an error."""
    from grpclib.client import Channel, UnaryUnaryMethod
    from grpclib.exceptions import GRPCError, StreamTerminatedError

    channel = Channel("server", PORT, codec=Plain())
    method = UnaryUnaryMethod(channel, "/shop.Bank/Pay", bytes, bytes)
    for _ in range(2):
        try:
            host.state += ((await method(b"\n\3ann")).decode(),)
            break
        except GRPCError, StreamTerminatedError, OSError:
            host.state += ("error",)
    channel.close()


def run(fault: External | None) -> tuple[Any, int, list[Any]]:
    """What the client saw, how often the server was paid, and the calls."""
    world = AsyncioWorld(
        {"client": Service(client, tuple), "server": Service(server, int)},
        inputs={"pay": pay},
        timers="ordered",
    )
    try:
        world.reset(1)
        play(world, [demi.input("client", "pay"), *([fault] if fault else [])], 60)
        view = world.observe()
        calls = view.calls("server Bank/Pay")
        return view.state(0), view.state(1), [(one.id, one.status, one.given) for one in calls]
    finally:
        world.close()


PAID = "\n\4paid"


@pytest.mark.slow_after(1)
@pytest.mark.parametrize(
    ("fault", "outcome"),
    [
        (None, ((PAID,), 1, [("client/1", 200, 200)])),
        (
            demi.fail_after(*PAIR),
            (("error", PAID), 2, [("client/1", 0, 200), ("client/2", 200, 200)]),
        ),
        (
            demi.reset_midway(*PAIR),
            (("error", PAID), 2, [("client/1", 0, 200), ("client/2", 200, 200)]),
        ),
        (
            demi.fail_before(*PAIR),
            (("error", PAID), 1, [("client/1", 0, 0), ("client/2", 200, 200)]),
        ),
        (demi.refuse(*PAIR), (("error", PAID), 1, [("client/1", 0, 0), ("client/2", 200, 200)])),
        (demi.slow_body(*PAIR, seconds=1), ((PAID,), 1, [("client/1", 200, 200)])),
    ],
)
def test_a_retry_pays_twice_where_only_the_answer_was_lost(
    fault: External | None, outcome: Any
) -> None:
    assert run(fault) == outcome


@pytest.mark.parametrize("fault", [demi.duplicate(*PAIR), demi.wrong_status(*PAIR, status=503)])
def test_what_http2_cannot_do_is_refused_by_name(fault: External) -> None:
    with pytest.raises(
        TargetError, match=r"(duplicate|wrong_status) cannot be applied to .*Bank/Pay"
    ):
        run(fault)


@pytest.mark.slow
def test_a_hunt_leaves_out_what_http2_cannot_do_and_says_so() -> None:
    target = demi.services(
        "bank",
        {"client": client, "server": server},
        steps=60,
        items=(4, 4),
        faults=("wrong_status", "duplicate", "fail_after"),
    )

    @target.input("client")
    async def order(host: Any) -> None:
        await pay(host, None)

    subject = Subject(target.target, {})
    plan = FuzzPlan(target.target.profile({}), "mixed", steps=60)
    try:
        result = drain_events(search(lambda: subject, plan, runs=20, seconds=0, keep=99))
    finally:
        subject.world.close()
    assert (result.error, result.runs) == (None, 20)
    assert result.notices == tuple(
        f"{word} is not injected on client > server, "
        "because a single HTTP/2 (gRPC) message cannot be changed or repeated"
        for word in ("duplicate", "wrong_status")
    )
    assert result.activity.happened["input", "fail_after"]


class Shop(Bank):
    """Passes payments on: that of ann after that of bob has come."""

    def __init__(self, host: Any, channel: Any) -> None:
        super().__init__(host)
        self.channel, self.bob = channel, asyncio.Event()

    async def pay(self, stream: Any) -> None:
        from grpclib.client import UnaryUnaryMethod

        who = await stream.recv_message()
        if who.endswith(b"bob"):
            self.bob.set()
        await self.bob.wait()
        await stream.send_message(
            await UnaryUnaryMethod(self.channel, "/shop.Bank/Pay", bytes, bytes)(who)
        )


async def shop(host: Any) -> None:
    from grpclib.client import Channel
    from grpclib.server import Server

    bank = Server([Shop(host, Channel("server", PORT, codec=Plain()))], codec=Plain())
    await bank.start("0.0.0.0", PORT)
    await bank.wait_closed()


async def pay_both(host: Any, args: Any) -> None:
    from grpclib.client import Channel, UnaryUnaryMethod

    channel = Channel("shop", PORT, codec=Plain())
    method = UnaryUnaryMethod(channel, "/shop.Bank/Pay", bytes, bytes)
    await asyncio.gather(method(b"\n\3ann"), method(b"\n\3bob"))
    channel.close()


def test_calls_that_share_a_connection_have_their_own_calls_below_them() -> None:
    world = AsyncioWorld(
        {"client": Service(client), "shop": Service(shop), "server": Service(server)},
        inputs={"both": pay_both},
        timers="ordered",
    )
    try:
        world.reset(1)
        world.take(world.offer([demi.input("client", "both")])[0])
        while world.enabled():
            world.take(world.enabled()[0])
        found = {one.id: (one.server, one.body, one.status) for one in world.observe().calls}
    finally:
        world.close()
    ann, bob = {"1": "ann"}, {"1": "bob"}
    assert found == {
        "client/1": ("shop", ann, 200),
        "client/1/1": ("server", ann, 200),
        "client/2": ("shop", bob, 200),
        "client/2/1": ("server", bob, 200),
    }
