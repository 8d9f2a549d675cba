"""A set on PySyncObj that acknowledges a value before it is committed. Usage: OWN_ADDRESS PEER_ADDRESS..."""

import sys
from socketserver import StreamRequestHandler, ThreadingTCPServer

from pysyncobj import SyncObj, SyncObjConf
from pysyncobj.batteries import ReplSet

values = ReplSet()
own, *peers = (f"{address}:7000" for address in sys.argv[1:])
member = SyncObj(own, peers, SyncObjConf(autoTickPeriod=0.1), consumers=[values])


class Handler(StreamRequestHandler):
    def handle(self):
        request = self.rfile.readline().decode().strip()
        if request == "read":
            self.wfile.write(" ".join(["ok", *sorted(values.rawData())]).encode())
        else:
            values.add(request)
            self.wfile.write(b"ok")


ThreadingTCPServer(("0.0.0.0", 8000), Handler).serve_forever()
