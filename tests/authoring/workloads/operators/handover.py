"""A set that only its leader serves. That is n3, which hands over to n1 when it is asked to leave.

handover.py DEFECT ADDRESS_OF_N1
"""

import json
import socket
import sys

PORT = 7072


def ask(host, *request):
    with socket.create_connection((host, PORT), 2) as connection:
        connection.sendall(json.dumps(request).encode())
        error, result = json.loads(connection.makefile().read())
    if error:
        raise RuntimeError(error)
    return result


def add(host, value):
    ask(host, "add", value)


def read(host):
    return ask(host, "read")


def leave(host):
    ask(host, "leave")


class Store:
    def __init__(self, defect, successor):
        self.defect = defect
        self.successor = successor
        self.leads = socket.gethostname() == "n3"
        self.values = []

    def handle(self, name, *arguments):
        """Return an error and a result."""
        if name == "take over":
            self.leads = True
            self.values = [*arguments]
        elif not self.leads:
            return "not the leader", None
        elif name == "add":
            self.values += arguments
        elif name == "leave":
            if self.defect == "never leaves":
                return "busy", None
            self.leads = False
            if self.defect != "has no successor":
                ask(self.successor, "take over", *self.values)
        return "", self.values

    def serve(self):
        listener = socket.create_server(("", PORT))
        while True:
            with listener.accept()[0] as client:
                client.sendall(json.dumps(self.handle(*json.loads(client.recv(9999)))).encode())


if __name__ == "__main__":
    Store(*sys.argv[1:]).serve()
