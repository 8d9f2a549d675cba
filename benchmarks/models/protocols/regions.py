"""HBase-style region assignment: a master moves three regions among three region servers.

A server whose session expires is fenced, and can no longer write. Both bugs are kinds of double
assignment known from HBase: a close that races with an open, and a failover during a transition.
"""

from typing import NamedTuple

import demi

from .switches import declare_bugs

SERVERS, REGIONS = ("rs1", "rs2", "rs3"), ("a", "b", "c")


class Heartbeat(NamedTuple):
    start_code: int  # increases with each start of the server


class Fenced(NamedTuple):
    start_code: int


class Command(NamedTuple):  # A server sends it back once it is done.
    action: str  # "open" or "close"
    region: str
    server: str
    start_code: int
    procedure: int


class Master(demi.Node):
    def __init__(self, unlogged_open: bool) -> None:
        self.unlogged_open = unlogged_open
        self.plans: dict[str, str] = {}

    def on_start(self, ctx: demi.Context) -> None:
        # `meta` has the latest command for each assigned region, and `done` the latest confirmed one.
        saved = ctx.durable.get("state", ({}, {}, {}, dict.fromkeys(SERVERS, 0), 0))
        self.meta, self.done, self.live, self.fenced, self.procedures = saved
        for server in self.live:
            ctx.set_timer(server, 10.0)
        for command in self.meta.values():
            self.send(ctx, command)

    def on_timer(self, ctx: demi.Context, name: str) -> None:
        if name in self.live:
            self.fence(name)
        elif name in self.meta and self.meta[name] != self.done.get(name):
            self.send(ctx, self.meta[name]._replace(action="close"))  # withdraws a slow open
        self.assign(ctx)

    def on_message(self, ctx: demi.Context, sender: str, msg: object) -> None:
        match msg:
            case Heartbeat(start_code) if start_code <= self.fenced[sender]:
                ctx.send(sender, Fenced(start_code))
            case Heartbeat(start_code):
                if self.live.get(sender, start_code) != start_code:
                    self.fence(sender)
                self.live[sender] = start_code
                ctx.set_timer(sender, 10.0)
            case ("move", str(region), str(server)) if region in self.meta:
                self.plans[region] = server
                self.send(ctx, self.meta[region]._replace(action="close"))
            case Command(action, region) if msg == self.meta.get(region):
                ctx.cancel_timer(region)
                self.done[region] = msg
                if action == "close":
                    del self.meta[region]
        self.assign(ctx)

    def fence(self, server: str) -> None:
        """Declare the running instance of a server dead, which leaves its regions unassigned."""
        self.fenced[server] = self.live.pop(server)
        self.meta = {region: last for region, last in self.meta.items() if last.server != server}

    def assign(self, ctx: demi.Context) -> None:
        """Open each unassigned region on its planned server or the least loaded one, and save."""
        for region in REGIONS:
            if region not in self.meta and self.live:
                server = self.plans.pop(region, "")
                if server not in self.live:
                    hosts = [command.server for command in self.meta.values()]
                    server = min(sorted(self.live), key=hosts.count)
                self.procedures += 1
                self.send(ctx, Command("open", region, server, self.live[server], self.procedures))
        opening = [r for r, c in self.meta.items() if c.action == "open" and c != self.done.get(r)]
        logged = {r: c for r, c in self.meta.items() if not (self.unlogged_open and r in opening)}
        ctx.durable["state"] = (logged, self.done, self.live, self.fenced, self.procedures)

    def send(self, ctx: demi.Context, command: Command) -> None:
        self.meta[command.region] = command
        ctx.send(command.server, command)
        ctx.set_timer(command.region, 5.0)


class RegionServer(demi.Node):
    def __init__(self, uncancelled_open: bool) -> None:
        self.uncancelled_open = uncancelled_open

    def on_start(self, ctx: demi.Context) -> None:
        self.start_code = ctx.durable["start_code"] = ctx.durable.get("start_code", 0) + 1
        self.opening: dict[str, Command] = {}
        self.serving: dict[str, Command] = {}
        self.on_timer(ctx, "heartbeat")

    def on_timer(self, ctx: demi.Context, name: str) -> None:
        if name == "heartbeat":
            ctx.send("master", Heartbeat(self.start_code))
            ctx.set_timer("heartbeat", 3.0)
        elif name in self.opening:  # The files of this region are loaded.
            self.serving[name] = self.opening.pop(name)
            ctx.send("master", self.serving[name])

    def on_message(self, ctx: demi.Context, sender: str, msg: Fenced | Command) -> None:
        if msg.start_code != self.start_code:
            return
        if isinstance(msg, Fenced):
            self.on_start(ctx)
        elif msg.action == "close":
            self.serving.pop(msg.region, None)
            if not self.uncancelled_open:
                self.opening.pop(msg.region, None)
            ctx.send("master", msg)
        elif self.serving.get(msg.region) == msg:
            ctx.send("master", msg)
        else:
            self.opening[msg.region] = msg
            ctx.set_timer(msg.region, 0.2)


model = demi.actors(
    "regions",
    {"master": Master, **dict.fromkeys(SERVERS, RegionServer)},
    **declare_bugs(
        "one_server_per_region",
        uncancelled_open="a server confirms the close of a region that it goes on to open",
        unlogged_open="the master stores an assignment only once the server has confirmed it",
    ),
    faults={"crash": 0.3, "cut": 0.2},
    items=(15, 50),
    spacing=(0, 40),
    steps=1200,
)


@model.input("master", region=REGIONS, server=SERVERS)
def move(region: str, server: str) -> tuple[str, str, str]:
    return ("move", region, server)


@model.invariant
def one_server_per_region(view: demi.View) -> str | None:
    """At most one server that is not fenced serves a region."""
    fenced = view["master"].fenced if view["master"] else {}
    writers = [node for node in view if node.name in fenced and node.start_code > fenced[node.name]]
    for region in REGIONS:
        if len(hosts := [node.name for node in writers if region in node.serving]) > 1:
            return f"{' and '.join(hosts)} serve region {region}"
    return None
