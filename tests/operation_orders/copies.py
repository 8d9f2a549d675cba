"""A primary that copies each write to its replicas, and its targets. The file `defect` changes it."""

from small_cluster import SmallCluster

SERVER = """
import socket, sys, time
link = socket.socket(type=socket.SOCK_DGRAM)
link.bind(("", 7000))
name, primary, *replicas = sys.argv[2], *((address, 7000) for address in sys.argv[3:])
defect, values, newest = open(sys.argv[1]).read(), {}, 0
while True:
    request, sender = link.recvfrom(999)
    verb, key, *words = request.decode().split()
    if verb == "write" and name != "primary":
        link.sendto(b"refused", sender)
    elif verb == "write":
        if "batches" in defect:
            time.sleep(0.01)
        values[key], newest = words[0], newest + 1
        for replica in replicas:
            link.sendto(f"copy {key} {words[0]} {newest}".encode(), replica)
        link.sendto(b"ok", sender)
    elif verb == "copy":
        if int(words[1]) > newest or "drops late copies" not in defect:
            values[key], newest = words[0], int(words[1])
    elif key == "broken":
        link.sendto(b"\\xff", sender)
    elif name != "primary" and "reads locally" not in defect:
        link.sendto(f"relay {key} {sender[0]} {sender[1]}".encode(), primary)
    elif key != "stuck":
        found = " ".join(values.values()) if key == "*" else values.get(key, "")
        link.sendto(f"ok {found}".encode(), (words[0], int(words[1])) if words else sender)
"""
CALLS = """
import socket

class Refused(Exception):
    pass

def ask(host, request):
    with socket.socket(type=socket.SOCK_DGRAM) as link:
        link.sendto(request.encode(), (host, 7000))
        status, *words = link.recv(9999).decode().split()
    if status != "ok":
        raise Refused(status)
    return words

def write(host, key, value):
    ask(host, f"write {key} {value}")

def read(host, key):
    return next(iter(ask(host, f"read {key}")), None)

def add(host, value):
    write(host, value, value)

def read_all(host):
    return ask(host, "read *")
"""
COMMAND = "python3 -S node.py defect %s {primary} {a}"
TARGET = f"""
import copy_calls as calls
import demi

def make(names, **operations):
    servers = {{name: "{COMMAND}" % name + " {{b}}" * ("b" in names) for name in names}}
    return demi.replicated("copies", servers, faults=[], timeout=1, recovery=4, **operations)

target = make(["primary", "a"], write=calls.write, read=calls.read)
three = make(["primary", "a", "b"], write=calls.write, read=calls.read)
values = make(["primary", "a"], add=calls.add, read=calls.read_all)

def write(run, **options):
    return run.operation("write", "x", run.new_value(), on="primary", **options)

@target.scenario
def pair(run):
    yield write(run, wait=False)
    yield run.operation("read", "x", on="a", wait=False)

@target.scenario
def paused(run):
    yield run.rest_clients()
    yield demi.pause("a")
    yield write(run)
    yield run.operation("read", "x", on="a", wait=False)
    yield demi.resume("a")
    yield run.seconds(0.5)
    yield run.operation("read", "x", on="a")

@target.scenario
def odd_blocked(run):
    yield write(run, wait=False)
    yield run.operation("read", "stuck", on="primary", client=2, wait=False)

@target.scenario
def odd_broken(run):
    yield write(run, wait=False)
    yield run.operation("read", "broken", on="primary", client=2, wait=False)

@target.scenario
def odd_sequential(run):
    yield write(run)
    yield run.operation("read", "x", on="a")

@three.scenario
def triple(run):
    yield write(run, wait=False)
    yield run.operation("read", "x", on="a", wait=False)
    yield run.operation("read", "x", on="b", wait=False)

@values.scenario
def adds(run):
    for client in 1, 2:
        yield run.operation("add", run.new_value(), on="primary", client=client, wait=False)
"""
TOML = f"""
[servers.primary]
command = "{COMMAND % "primary"}"

[servers.a]
command = "{COMMAND % "a"}"

[workload]
write = "copy_calls.py:write"
read = "copy_calls.py:read"

[scenarios]
pair = [
    {{ operation = "write", arguments = ["x", "$a"], on = "primary", wait = false }},
    {{ operation = "read", arguments = ["x"], on = "a", wait = false }},
]
"""


def make_cluster(folder, defect="reads locally"):
    files = {"node.py": SERVER, "copy_calls.py": CALLS, "target.py": TARGET, "target.toml": TOML}
    for name, text in (files | {"defect": defect}).items():
        (folder / name).write_text(text)
    return SmallCluster(folder)
