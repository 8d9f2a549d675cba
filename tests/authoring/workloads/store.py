"""A small store for every workload: n1 has the data, and all servers forward requests to it.

    store.py PRIMARY [DEFECT]                     serve
    store.py ask HOST WORD...                     send one request, and print the result

Requests and responses are lines of JSON. Each defect breaks one promise when a fault happens.
The data survives a power loss only with `syncs` in the place of a defect.
"""

import json
import os
import socket
import socketserver
import sys
import threading

PORT = 7070


def ask(host, *request):
    with socket.create_connection((host, PORT), timeout=1 + (host != PRIMARY)) as connection:
        connection.sendall(json.dumps(request).encode() + b"\n")
        response = json.loads(connection.makefile().readline())
    if "error" in response:
        raise OSError(response["error"])
    return response["result"]


def apply(state, name, *arguments):
    items = state.setdefault("items", [])
    if name == "add":
        items.append(int(arguments[0]))
    elif name == "all":
        return items
    elif name == "take":
        return items.pop(0) if items else None
    elif name == "put":
        state[arguments[0]] = arguments[1]
    elif name == "get":
        return state.get(arguments[0])
    elif name == "acquire":
        return state.setdefault("owner", arguments[0]) == arguments[0]
    elif name == "release" and state.get("owner") == arguments[0]:
        del state["owner"]
    elif name == "transact":
        reads = []
        for step, key, value in arguments[0]:
            if step == "append":
                state.setdefault(key, []).append(value)
            else:
                reads.append([*state.get(key, [])])
        return reads
    return None


def sync(path):
    if DEFECT == "syncs":
        descriptor = os.open(path, os.O_RDONLY)
        os.fsync(descriptor)
        os.close(descriptor)


class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        request = json.loads(self.rfile.readline() or "[]")
        try:
            response = {"result": self.serve(request)}
        except (OSError, ValueError, TypeError) as error:
            response = {"error": repr(error)}
        self.wfile.write(json.dumps(response).encode() + b"\n")

    def serve(self, request):
        if DEFECT == "wedges" and HAS_RESTARTED:
            raise OSError("wedged")
        if self.connection.getsockname()[0] != PRIMARY:
            try:
                return ask(PRIMARY, *request)
            except OSError, ValueError:
                if DEFECT != "splits":
                    raise
        with LOCK:
            result = json.loads(json.dumps(apply(STATE, *request)))
            if DEFECT != "forgets" and request[0] not in ("all", "get"):
                with open("state.new", "w") as file:
                    json.dump(STATE, file)
                sync("state.new")
                os.replace("state.new", "state")
                sync(".")
        return result


PRIMARY = ""
if __name__ == "__main__" and sys.argv[1] == "ask":
    print(json.dumps(ask(*sys.argv[2:])))
elif __name__ == "__main__":
    PRIMARY, DEFECT = [*sys.argv, ""][1:3]
    LOCK, HAS_RESTARTED = threading.Lock(), os.path.exists("started")
    open("started", "w").close()
    STATE = {}
    if os.path.exists("state"):
        with open("state") as saved:
            STATE = json.load(saved)
    socketserver.ThreadingTCPServer.allow_reuse_address = True
    socketserver.ThreadingTCPServer(("0.0.0.0", PORT), Handler).serve_forever(poll_interval=60)
