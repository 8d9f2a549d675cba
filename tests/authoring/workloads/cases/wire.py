"""One request and one response per connection, each a line of words."""

import socket
import threading


def ask(host, *words, timeout=None):
    with socket.socket() as connection:
        connection.settimeout(timeout)
        connection.connect((host, 7070))
        connection.sendall(" ".join(map(str, words)).encode() + b"\n")
        status, *result = connection.makefile().readline().split() or ["closed"]
    if status != "ok":
        raise OSError(status)
    return result


def spawn(function, *arguments):
    threading.Thread(target=function, args=arguments, daemon=True).start()


def serve(**handlers):
    def answer(connection):
        with connection:
            try:
                verb, *words = connection.makefile().readline().split()
                connection.sendall(
                    " ".join(["ok", *(handlers[verb](*words) or ())]).encode() + b"\n"
                )
            except OSError, ValueError:
                pass

    listener = socket.create_server(("", 7070))
    while True:
        spawn(answer, listener.accept()[0])
