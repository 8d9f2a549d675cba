"""Small clusters whose failures cannot be explained by leaving out faults and reading logs."""

import demi

MEMBERS = "a", "b", "c"
members = {
    name: demi.Server(
        f"python3 -S member.py {{{name}}} {{a}} {{b}} {{c}}",
        shows={"reused": r"^reuses ticket (\d+)"},
    )
    for name in MEMBERS
}
second_term = demi.processes(
    "second_term", members, prefix=[demi.Wait(seconds=4)], strategy="episodes", steps=800
)
second_term.fault("pause", weight=0.01)


@second_term.external
def isolate(draw):
    one = draw.choice(MEMBERS)
    links = [sorted((one, other)) for other in MEMBERS if other != one]
    return [demi.cut(*link) for link in links] + [demi.heal(*link) for link in links]


@second_term.invariant
def unique(view):
    return "a ticket is issued twice" if any(node.reused for node in view) else None


roles = {
    role: demi.Server(
        f"python3 -S janitor.py {role} {{janitor}} {{store}}", shows={"lost": r"^file (lost)"}
    )
    for role in ("worker", "janitor", "store")
}
silent_step = demi.processes(
    "silent_step", roles, prefix=[demi.Wait(seconds=6)], strategy="episodes", steps=800
)
silent_step.fault("pause", "worker")


@silent_step.invariant
def kept(view):
    return "the file of a living worker is gone" if view["worker"].lost else None


diarists = {
    role: demi.Server(f"python3 -S diary.py {role} {{store}}", shows={"reused": "^number (reused)"})
    for role in ("writer", "store")
}
unsynced = demi.processes(
    "unsynced", diarists, prefix=[demi.Wait(seconds=4)], strategy="episodes", steps=300
)
unsynced.fault("pause", "store")
unsynced.fault("power_loss", "store")


@unsynced.invariant
def grows(view):
    return "a number is acknowledged twice" if view["writer"].reused else None


gossips = {
    name: demi.Server(
        f"python3 -S gossip.py {{{name}}} {{a}} {{b}} {{c}}", shows={"owners": "^shard has (two)"}
    )
    for name in MEMBERS
}
chatty = demi.processes(
    "chatty", gossips, prefix=[demi.Wait(seconds=4)], strategy="episodes", steps=900
)
chatty.fault("pause")


@chatty.invariant
def one_owner(view):
    return "a shard has two owners" if any(node.owners for node in view) else None


parts = {
    "part": demi.Server("python3 -S wear.py", shows={"worn": "^worn (out)"}),
    "clock": demi.Server(["python3", "-S", "-c", "import time\nwhile True: time.sleep(0.2)"]),
}
wear = demi.processes("wear", parts, prefix=[demi.Wait(seconds=1)], strategy="episodes", steps=200)
wear.fault("crash", "part")


@wear.invariant
def lasts(view):
    return (
        "the part is worn out" if any(node.name == "part" and node.worn for node in view) else None
    )
