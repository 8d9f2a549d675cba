"""The shop of `shop.py` on each runtime. Actors make no calls, so they can only crash or stall."""

import asyncio
import sys

import shop
from chosen import NAME

import demi


class Shop(demi.Node):
    def on_message(self, ctx, sender, msg):
        assert NAME != "crashes"
        if NAME != "stalls":
            ctx.send(sender, "answer")


class Client(demi.Node):
    def __init__(self):
        self.waits = False

    def on_message(self, ctx, sender, msg):
        self.waits = sender == "ext"
        if self.waits:
            ctx.send("shop", "buy")


async def call(host, path):
    reader, writer = await asyncio.open_connection(host, 8000)
    writer.write(shop.encode_request(path))
    await reader.read(999)
    writer.close()


async def serve():
    async def handle(reader, writer):
        request = await reader.read(999)
        requested.set()
        for host, path in shop.list_calls(request):
            await call(host, path)
        writer.write(shop.encode_response(request))
        await reader.read(1)
        writer.close()

    requested = asyncio.Event()
    await asyncio.start_server(handle, "0.0.0.0", 8000)
    await requested.wait()
    assert NAME != "crashes"


def nodes(server, client=None):
    return {"shop": server, "stock": server, "client": client}


PYTHON = [sys.executable, "-S", "shop.py"]
actors = demi.actors("actors", {"shop": Shop, "client": Client}, items=(1, 1))
services = demi.services("services", nodes(serve), items=(1, 1))
threads = demi.programs("threads", nodes("shop.py:serve", "shop.py:rest"), items=(1, 1))
processes = demi.processes("processes", nodes([*PYTHON, "serve"]), items=(1, 1))


@actors.input("client")
def send():
    return "buy"


@services.input("client")
async def buy():
    await call("shop", "/buy")


@threads.input("client")
def begin(program):
    program.threading.Thread(target=program.buy).start()


@processes.input("client")
def run():
    return [*PYTHON, "buy"]


@actors.eventually
def answered(view):
    return "the client waits" if view["client"].waits else None


def completed(view):
    return None if all(call.status for call in view.calls) else "a call is open"


for builder in (services, threads, processes):
    builder.eventually(completed)
    builder.check(demi.no_answer_lost())
    builder.check(demi.no_call_cycle())
    builder.check(demi.tried_at_most(1))
    builder.check(demi.errors_have_causes())
    builder.check(demi.compensated("stock POST /reserve", by=["stock POST /take"]))
    builder.check(
        demi.conserved(lambda view: len(view.calls("/reserve")) - len(view.calls("/take")))
    )
