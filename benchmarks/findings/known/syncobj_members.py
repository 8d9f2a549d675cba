"""A durable set on PySyncObj whose members can change. Usage: OWN_ADDRESS PEER_ADDRESS..."""

import sys
from queue import Queue
from socketserver import StreamRequestHandler, ThreadingTCPServer

from pysyncobj import SyncObj, SyncObjConf
from pysyncobj.batteries import ReplSet

values = ReplSet()
own, *peers = (f"{address}:7000" for address in sys.argv[1:])
settings = SyncObjConf(
    autoTickPeriod=0.1, dynamicMembershipChange=True, fullDumpFile="dump", journalFile="journal"
)
member = SyncObj(own, peers, settings, consumers=[values])


def list_members():
    prefix = "partner_node_status_server_"
    others = [key.removeprefix(prefix) for key in member.getStatus() if key.startswith(prefix)]
    return sorted([own, *others])


def join(address):
    if f"{address}:7000" not in list_members():
        errors = Queue()
        member.addNodeToCluster(f"{address}:7000", lambda _, error: errors.put(error))
        assert not errors.get(timeout=5)


REQUESTS = {
    "add": lambda value: values.add(value, sync=True, timeout=5),
    "read": lambda: sorted(values.rawData()),
    "members": list_members,
    "compact": member.forceLogCompaction,
    "join": join,
}


class Handler(StreamRequestHandler):
    def handle(self):
        name, *arguments = self.rfile.readline().decode().split()
        self.wfile.write(" ".join(["ok", *(REQUESTS[name](*arguments) or ())]).encode())


ThreadingTCPServer.allow_reuse_address = True
ThreadingTCPServer(("0.0.0.0", 8000), Handler).serve_forever()
