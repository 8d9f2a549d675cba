"""An HTTP server, and a client whose threads talk to more hosts than it keeps pools for."""

from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import urllib3

MANAGER = urllib3.PoolManager(num_pools=1)


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(204)
        self.end_headers()


def serve():
    ThreadingHTTPServer(("", 80), Handler).serve_forever(poll_interval=None)


def idle():
    pass


def get(host):
    try:
        MANAGER.request("GET", f"http://{host}/")
    except urllib3.exceptions.HTTPError as error:
        print(repr(error))
