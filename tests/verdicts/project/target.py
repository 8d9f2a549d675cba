"""The target of the cell whose words are in the file `switches`."""

from pathlib import Path

import demi

ON = {*Path(__file__).with_name("switches").read_text().split()}
OPERATIONS = {
    "set": {"add": "add", "read": "read"},
    "removal": {"add": "add", "read": "read", "remove": "remove"},
    "log": {"append": "add", "read": "read"},
    "keys": {"write": "put", "read": "get"},
    "register": {"write": "put", "read": "get"},
    "queue": {"enqueue": "add", "dequeue": "take"},
    "lock": {"acquire": "acquire", "release": "release"},
    "transactions": {"transact": "transact"},
}
if "cached_reads" in ON:
    OPERATIONS["set"] = {"add": "add_to_cache", "read": "read_cache"}
OPTIONS = {
    "state": "operations.py:state",
    "endpoints": ["n1"],
    "recovery": 20,
    "background": {"ping": "operations.py:ping"},
    "exactly_once": True,
    "period": 0.7,
}
(workload,) = ON & {*OPERATIONS}
(FAULT,) = ON & {"cut", "upgrade", "move", "send_signal", "freeze"} or {"crash"}


def make_server(name, peer):
    address = peer if FAULT == "move" else f"{{{peer}}}"
    command = f"python3 -S store.py {name} {address} switches"
    return demi.Server(command, upgrade=f"{command} new" if FAULT == "upgrade" else "")


def generate(turn):
    yield turn.call("read")
    yield turn.call("add", turn.new_value())


def was_written(operations):
    written = {one.argument for one in operations if one.f == "add" and one.status != "fail"}
    last = operations[-1]
    return "a value was never written" if {*(last.result or ())} - written else None


def has_everything(operations):
    done = [one for one in operations if one.status == "ok"]
    for read in [one for one in done if one.f == "read"][-1:]:
        for add in done:
            if add.f == "add" and add.back < read.call and add.argument not in read.result:
                return f"{add.argument} is missing", [add, read]
    return None


FUNCTIONS = {"connect": "log_in" if ON & {"sessions", "expires"} else "connect"}
FUNCTIONS |= OPERATIONS[workload]
CLIENT = {name: f"operations.py:{function}" for name, function in FUNCTIONS.items()}
if "program" in ON:
    names = [f"{name}={function}" for name, function in FUNCTIONS.items()]
    CLIENT = {"client": ["python3", "-S", "program.py", "operations.py", *names]}
    CLIENT["operations"] = [*OPERATIONS[workload]]
    if "state" in ON:
        CLIENT["client"].append("state=state")
        CLIENT["operations"].append("state")
        del OPTIONS["state"]
if "own" in ON:
    kinds = {"add": ["value"], "read": []}
    CLIENT["workload"] = demi.Workload(kinds, generate, was_written, eventually=has_everything)

target = demi.replicated(
    "matrix",
    {"n1": make_server("n1", "n2"), "n2": make_server("n2", "n1")},
    faults=[FAULT],
    stale_reads=workload == "keys",
    **CLIENT,
    **{name: value for name, value in OPTIONS.items() if name in ON},
)


def request_operations(run):
    """Do what a chain does, for longer than a recovery may take."""
    yield demi.input("client", "demi_quiet", {"seconds": 30})
    for server in ["n1", "n2"] * 6:
        for kind in "write", "read":
            yield demi.input("client", "demi_request", {"server": server, "kind": kind})
        yield run.seconds(0.1)


@target.scenario
def trigger(run):
    if ON & {"forgets_new_keys", "two_rows", "burst"}:
        yield demi.input("client", "demi_burst", {"rounds": 150 if "throttles" in ON else 24})
    yield run.seconds(30 if "forgets_oldest" in ON else 12 if "undoes_overwrites" in ON else 4)
    if "requests" in ON:
        yield from request_operations(run)
    if "cut" in ON:
        yield run.isolate("n2")
        if "requests" in ON:
            yield from request_operations(run)
        yield run.seconds(8)
    elif FAULT in ("move", "freeze"):
        yield getattr(demi, FAULT)("n2")
        yield run.seconds(8)
    else:
        yield [*map(getattr(demi, FAULT), ["n1", "n2"])]
        yield run.seconds(1)
    yield run.repairs()
    # No rule can see a defect that takes effect after the run has ended.
    if ON & {"forgets_later", "goes_deaf", "keeps_removed", "flickers", "lock"}:
        yield run.seconds(41 if "requests" in ON else 11)
