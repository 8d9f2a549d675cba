"""The targets of `store.py`, one for each workload."""

from store import ask

import demi


def server(defect):
    return f"python3 -S store.py {{n1}} {defect}"


async def read_all(host):
    return ask(host, "all")


def make(name, **operations):
    return demi.replicated(
        name,
        dict.fromkeys(("n1", "n2", "n3"), server),
        settings={"defect": ""},
        framing={7070: demi.Lines()},
        period=2,
        recovery=15,
        startup=10,
        steps=700,
        **operations,
    )


def add(host, value):
    ask(host, "add", value)


def add_and_read(host, value):
    ask(host, "all")
    add(host, value)


as_set = make("as_set", add=add, read=read_all)
chatty_set = make("as_set", add=add_and_read, read=read_all)
as_log = make("as_log", append=add, read=read_all, fresh_reads=True, exactly_once=True)
as_register = make(
    "as_register",
    write=lambda host, key, value: ask(host, "put", key, value),
    read=lambda host, key: ask(host, "get", key),
)
as_queue = make(
    "as_queue", connect=lambda host: host, enqueue=add, dequeue=lambda client: ask(client, "take")
)
as_lock = make(
    "as_lock",
    acquire=lambda host, owner: ask(host, "acquire", owner),
    release=lambda host, owner: ask(host, "release", owner),
)
as_transactions = make("as_transactions", transact=lambda host, steps: ask(host, "transact", steps))
behind_proxies = make(
    "behind_proxies",
    endpoints=["n2", "n3"],
    add=add,
    read=lambda addresses: ask(addresses["n1"], "all"),
)
with_long_rest = make(
    "with_long_rest",
    faults=[],
    prefix=[
        demi.input("client", "demi_rest", {"order": "n2 rests"}),
        demi.Wait(seconds=3),
        demi.cut("n1", "n2"),
        demi.heal("n1", "n2"),
        demi.Wait(seconds=20),
        demi.input("client", "demi_rest", {"order": "n2 works"}),
    ],
    add=add,
    read=read_all,
)

never_set_up = make("never_set_up", setup=lambda: 1 / 0, add=add, read=read_all)
always_failing = make("always_failing", add="sh -c 'echo read-only >&2; exit 3'", read=read_all)
wrong_shape = make("wrong_shape", add=add, read=lambda: {"values": []})
without_limit = demi.replicated(
    "without_limit",
    dict.fromkeys(("n1", "n2", "n3"), server),
    settings={"defect": ""},
    faults=["crash"],
    period=2,
    recovery=15,
    add=add,
    read=read_all,
)


def add_and_lose(host, value):
    """Acknowledge a value that no server has got."""
    if value % 5:
        add(host, value)


without_faults = make("without_faults", faults=[], add=add_and_lose, read=read_all)
