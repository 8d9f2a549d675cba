"""Three services of a shop that sells one item. `stock` reads the count and then writes it back."""

import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.request import Request, urlopen

import pg8000.native

name, *hosts = sys.argv[1:]


def stock(sql):
    ((left,),) = sql("select n from stock")
    if left:
        sql("update stock set n = :n", n=left - 1)
    return left


def payments(sql):
    return sql("insert into paid values (1) returning 1")


def shop():
    """Call another service. Raises HTTPError if it responds with an error."""
    for host in hosts:
        urlopen(Request(f"http://{host}:8000/", method="POST")).close()
    return True


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        if name == "shop":
            done = shop()
        else:
            database = pg8000.native.Connection("postgres", host=hosts[0])
            done = {"stock": stock, "payments": payments}[name](database.run)
            database.close()
        self.send_response(200 if done else 409)
        self.send_header("Content-Length", "0")
        self.end_headers()


ThreadingHTTPServer(("", 8000), Handler).serve_forever()
