"""A store that keeps a journal of its requests on n1, to which n2 forwards them.

journal.py PRIMARY FOLDER DEFECT
"""

import _thread
import os
import socket
import sys

PORT = 7070


def ask(host, *request):
    with socket.create_connection((host, PORT), timeout=2) as connection:
        connection.sendall(repr(request).encode())
        return eval(connection.makefile().read())


def add(host, value):
    ask(host, "add", value)


def read(host):
    return ask(host, "all")


def take(host):
    return ask(host, "take")


def put(host, key, value):
    ask(host, "put", key, value)


def get(host, key):
    return ask(host, "get", key)


def transact(host, steps):
    return ask(host, "transact", steps)


SENT = []


def add_to_cache(host, value):
    add(host, value)
    SENT.append(value)


def read_through_cache(host):
    return {*read(host), *SENT}


def apply(state, name, first=None, second=None):
    items, reads = state.setdefault("items", []), []
    if name == "add":
        items.append(first)
    elif name == "put":
        state[first] = second
    elif name == "take":
        return items.pop(0) if items else None
    elif name == "transact":
        for step, key, value in first:
            if step == "append":
                state.setdefault(key, []).append(value)
            else:
                reads.append([*state.get(key, [])])
        return reads
    return state.get(first or "items")


def serve(request, path, defect):
    with open(path) as file:
        state, journal = {}, file.readlines()
    for line in journal[:-2] if defect == "stale read" else journal:
        apply(state, *eval(line))
    if request[0] not in ("all", "get"):
        file = os.open(path, os.O_WRONLY | os.O_APPEND)
        os.write(file, f"{request!r}\n".encode())
        if defect == "early acknowledgement":
            _thread.start_new_thread(os.fsync, (file,))
        elif defect != "no sync":
            os.fsync(file)
    return apply(state, *request)


def main(primary, folder, defect):
    folder = os.path.expandvars(folder)
    os.makedirs(folder, exist_ok=True)
    os.close(os.open(f"{folder}/journal", os.O_CREAT))
    for path in (folder, f"{folder}/.."):
        os.fsync(os.open(path, os.O_RDONLY))
    listener = socket.create_server(("", PORT))
    while True:
        with listener.accept()[0] as client:
            try:
                request = eval(client.recv(9999))
                if client.getsockname()[0] == primary or defect == "no replication":
                    result = serve(request, f"{folder}/journal", defect)
                else:
                    result = ask(primary, *request)
                client.sendall(repr(result).encode())
            except OSError, SyntaxError:
                pass


if __name__ == "__main__":
    main(*sys.argv[1:])
