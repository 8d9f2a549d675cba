"""Searches of `journal_server.py` with one scenario."""

import shutil
from pathlib import Path

from small_cluster import SmallCluster

from demi.trace.codec import load

TARGET = """import socket
import demi

def ask(host, request):
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as link:
        link.sendto(request.encode(), (host, 7000))
        return link.recv(9999).decode().split()[1:]

target = demi.replicated(
    "store", {{"n1": "python3 -S store.py defect"}}, faults=["crash", "pause"], timeout=1, {}
    add=lambda host, value: ask(host, f"add {{value}}"), read=lambda host: ask(host, "read"),
)

@target.scenario
def incident(run):
"""
RESTART, WORK = '[demi.crash("n1"), demi.restart("n1")]', "run.seconds(8)"
PAUSE = 'demi.pause("n1")', "run.seconds(15)", 'demi.resume("n1")'


def search(folder, defect, *steps, recovery=4, options="", code=1, workload=""):
    cluster = SmallCluster(folder)
    shutil.copy(Path(__file__).with_name("journal_server.py"), folder / "store.py")
    (folder / "defect").write_text(defect)
    body = "".join(f"    yield {step}\n" for step in steps)
    arguments = f"recovery={recovery}," if recovery else ""
    source = TARGET.format(arguments + (" workload=workload," if workload else ""))
    (folder / "target.py").write_text(source.replace("target = ", f"{workload}target = ") + body)
    command = f"fuzz target.py --scenario incident -n 1 --seed 1 -j 1 --no-coverage {options}"
    assert cluster.demi(command) == code
    return cluster


def load_result(cluster):
    found = cluster.last("violation")
    return load(cluster.folder / (found["minimized"] or found)["saved"])
