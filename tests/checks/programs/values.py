"""A server of values, and a client that adds one and reads all. `chosen.py` names defect and check."""

import socket

from chosen import NAME

import demi

DEFECT, _, CHECK = NAME.partition(", ")
IS_TRANSACTIONAL = CHECK == "Transactions"
JOURNAL = demi.Journal()


def respond(values, request):
    if request != "read" and DEFECT != "drops":
        values.append(request)
    return " ".join(["ok", *values])


def begin(journal, request):
    step = ["r", "x", None] if request == "read" else ["append", "x", 1]
    if IS_TRANSACTIONAL:
        journal.invoke("txn", [step])
    else:
        journal.invoke(*(["read"] if request == "read" else ["add", 1]))


def end(journal, request, response):
    found = [*map(int, response.split()[1:])]
    if IS_TRANSACTIONAL:
        journal.ok([["r", "x", found] if request == "read" else ["append", "x", 1]])
    else:
        journal.ok(found if request == "read" else None)


def serve():
    values = []
    with socket.create_server(("", 700)) as listener, listener.accept()[0] as client:
        while request := client.recv(99).decode():
            client.sendall(respond(values, request).encode())


def work():
    with socket.create_connection(("server", 700)) as server:
        for request in "1", "read":
            begin(JOURNAL, request)
            server.sendall(request.encode())
            end(JOURNAL, request, server.recv(99).decode())


def rest():
    """The client only acts on its input."""
