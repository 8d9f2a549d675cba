"""Two stores as registers, with nothing declared but a write and a read.

`go` needs the program `server` beside it, and `python` the files of tests/fuzzer/relays/project.
"""

import operations

import demi

NAMES = "n1", "n2", "n3"
SETTINGS = {"mistake": "none", "every": "500"}


def call(client, line):
    print(line, file=client, flush=True)
    answer = client.readline().strip()
    if not answer.startswith("ok"):
        raise RuntimeError(answer or "the connection was closed")
    return answer.removeprefix("ok").strip() or None


def write(client, key, value):
    call(client, f"put {key} {value}")


def read(client, key):
    return call(client, f"get {key}")


GO = "./server -mistake {mistake} -every {every} -name %s n1={n1} n2={n2} n3={n3}"
go = demi.replicated(
    "go",
    {name: GO % name for name in NAMES},
    connect=operations.connect,
    write=write,
    read=read,
    settings=SETTINGS,
)

PYTHON = "python3 -S store.py switches {%s} {n1} {n2} {n3}"
SWITCHES = {"switches": "{mistake} every={every}"}
python = demi.replicated(
    "python",
    {name: demi.Server(PYTHON % name, files=SWITCHES) for name in NAMES},
    connect=operations.connect,
    write=operations.write,
    read=operations.read_key,
    settings=SETTINGS,
)
