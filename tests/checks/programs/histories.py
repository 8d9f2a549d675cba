"""The programs of `values.py` on each runtime whose clients keep a journal."""

import asyncio

import values

import demi

check = (
    demi.Transactional("strict-serializable")
    if values.IS_TRANSACTIONAL
    else demi.Linearizable(demi.Set())
)
OPTIONS = {"items": (1, 1), "invariants": [check]}


class Server(demi.Node):
    def __init__(self):
        self.values = []

    def on_message(self, ctx, sender, msg):
        ctx.send(sender, values.respond(self.values, msg))


class Client(demi.Node):
    def __init__(self):
        self.history, self.requests = demi.Journal(), ["1", "read"]

    def on_message(self, ctx, sender, msg):
        if sender != "ext":
            values.end(self.history, self.requests.pop(0), msg)
        for request in self.requests[:1]:
            values.begin(self.history, request)
            ctx.send("server", request)


async def serve():
    async def handle(reader, writer):
        while request := (await reader.read(99)).decode():
            writer.write(values.respond(stored, request).encode())

    stored = []
    await asyncio.start_server(handle, "0.0.0.0", 700)


async def keep_journal(host):
    host.state = demi.Journal()


actors = demi.actors("actors", {"server": Server, "client": Client}, **OPTIONS)
services = demi.services("services", {"server": serve, "client": keep_journal}, **OPTIONS)
threads = demi.programs(
    "threads", {"server": "values.py:serve", "client": "values.py:rest"}, **OPTIONS
)


@actors.input("client")
def send():
    return "begin"


@services.input("client")
async def work(host):
    reader, writer = await asyncio.open_connection("server", 700)
    for request in "1", "read":
        values.begin(host.state, request)
        writer.write(request.encode())
        values.end(host.state, request, (await reader.read(99)).decode())


@services.observe("client")
def journal_of_service(state):
    return {"history": state.events}


@threads.input("client")
def begin(program):
    program.work()


@threads.observe("client")
def journal_of_program(program):
    return {"history": program.JOURNAL.events}
