"""A shop that reserves and takes an item from a stock, over HTTP. `chosen.py` names its defect."""

import socket
import sys
import threading

from chosen import NAME

CALLS = {
    "forgets": [("stock", "/reserve")],
    "repeats": [("stock", "/reserve"), ("stock", "/take"), ("stock", "/take")],
    "is called back": [("stock", "/check")],
}.get(NAME, [("stock", "/reserve"), ("stock", "/take")])
END = b"\r\n\r\n"


def list_calls(request):
    """Return the host and path of each call that serving a request makes."""
    return {b"/buy": CALLS, b"/check": [("shop", "/price")]}.get(request.split()[1], [])


def encode_request(path):
    return f"POST {path} HTTP/1.1\r\nHost: x\r\nContent-Length: 0".encode() + END


def encode_response(request):
    """Return the response, which is empty if the shop never sends one."""
    defect = NAME if b"/buy" in request else ""
    status = 500 if defect == "fails" else 200
    return b"" if defect == "stalls" else b"HTTP/1.1 %d X\r\nContent-Length: 0" % status + END


def call(host, path):
    with socket.create_connection((host, 8000)) as connection:
        connection.sendall(encode_request(path))
        connection.recv(999)


def buy():
    call("shop", "/buy")


def serve():
    def handle(connection):
        with connection:
            request = connection.recv(999)
            for host, path in list_calls(request):
                call(host, path)
            connection.sendall(encode_response(request))
            connection.recv(1)

    listener = socket.create_server(("", 8000))
    while True:
        threading.Thread(target=handle, args=[listener.accept()[0]]).start()
        assert NAME != "crashes"


def rest():
    threading.Event().wait()


if __name__ == "__main__":
    globals()[sys.argv[1]]()
