"""limited.py SWITCH...: a store with limits that the steady clients keep to.

slow       takes in two values a second        lifo      and the newest first
lags       shows a value after two seconds     flickers  half of the reads lack the oldest value
loses      drops the fifth value               sells     refuses more than ten values
few        takes four connections              silent    never answers a request beyond the 20th of a second
limits     refuses a sixth key in a second     forgets   keeps only the last eight registers
"""

import random
import select
import socket
import sys
import time

ON = {*sys.argv[1:]}
waiting, done, registers, recent, staged = [], [], {}, [], {}
added = []


def add(value):
    if "sells" in ON and len(added) >= 10:
        raise ValueError("sold out")
    added.append(value)
    if not ("loses" in ON and len(added) == 5):
        (waiting if "slow" in ON else done).append((time.monotonic() + 2 * ("lags" in ON), value))


def read():
    values = [value for due, value in done if due <= time.monotonic()]
    return values[1:] if "flickers" in ON and len(added) > 4 and random.random() < 0.5 else values


def put(key, value):
    registers.pop(key, None)
    registers[key] = value
    if "forgets" in ON and len(registers) > 8:
        del registers[next(iter(registers))]


def answer(client, verb, *arguments):
    if verb in ("put", "get") and "limits" in ON and len(recent) > 5:
        raise ValueError("too many requests")
    return {
        "add": add,
        "read": read,
        "take": lambda: [done.pop(0)[1]] if done else [],
        "put": put,
        "get": lambda key: [registers[key]] if key in registers else [],
        "stage": lambda value: staged.update({client: value}),
        "commit": lambda: add(staged.pop(client, "0")),
    }[verb](*arguments)


def serve(client):
    try:
        words = client.recv(65536).decode().split()
        recent[:] = [at for at in (*recent, time.monotonic()) if at > time.monotonic() - 1]
        if words and not ("silent" in ON and len(recent) > 20):
            try:
                response = ["ok", *(answer(client, *words) or ())]
            except ValueError as error:
                response = ["refused", str(error)]
            client.sendall(f"{' '.join(response)}\n".encode())
    except ConnectionError:
        words = []
    if not words:
        clients.remove(client)
        client.close()


has_evicted = False
listener, clients, due = socket.create_server(("", 7000)), [], 0.0
while True:
    if waiting and time.monotonic() >= due:
        done.append(waiting.pop(-1 if "lifo" in ON else 0))
        due = time.monotonic() + 0.5
    seconds = max(0.001, due - time.monotonic()) if waiting else None
    for ready in select.select([*clients, listener], [], [], seconds)[0]:
        if ready is not listener:
            serve(ready)
        elif "few" not in ON or len(clients) < 4:
            clients.append(listener.accept()[0])
        elif has_evicted:
            listener.accept()[0].close()
        else:  # So the steady clients have to connect again.
            has_evicted = True
            for _ in range(2):
                clients.pop(0).close()
            clients.append(listener.accept()[0])
