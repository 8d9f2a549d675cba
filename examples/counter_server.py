"""A counter that clients read and overwrite, with assertions of the Antithesis SDK."""

import json
from http.server import BaseHTTPRequestHandler, HTTPServer

from antithesis.assertions import sometimes
from antithesis.lifecycle import setup_complete

state = {"value": 0, "writes": 0}


class Counter(BaseHTTPRequestHandler):
    def do_GET(self):
        body = json.dumps(state).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_PUT(self):
        state["value"] = int(self.path.lstrip("/"))
        state["writes"] += 1
        sometimes(state["value"] > 1, "the counter passes 1", state)
        self.do_GET()


server = HTTPServer(("0.0.0.0", 8000), Counter)
setup_complete({})
server.serve_forever()
