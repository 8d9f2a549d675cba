"""A queue with leases, and a list of charges."""

import select
import socket
import sys
import time

LEASE = 70 if "long_lease" in sys.argv[1] else 4
due, charges = {}, []


def respond(verb, job=""):
    if verb == "take":
        ready = [job for job in due if due[job] <= time.time()][:1]
        due.update(dict.fromkeys(ready, time.time() + LEASE))
        return ready
    if verb == "add":
        due[job] = 0
    elif verb == "charge" or (verb == "charge_once" and job not in charges):
        charges.append(job)
    elif verb == "finish":
        due.pop(job, None)
    return {"read": charges, "list": due}.get(verb, ())


listener, peers = socket.create_server(("", 7070)), []
if "tls" in sys.argv[1]:
    import ssl

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(sys.argv[2])
    listener = context.wrap_socket(listener, server_side=True)
while True:
    for peer in select.select([listener, *peers], [], [])[0]:
        try:
            if peer is listener:
                peers.append(listener.accept()[0])
                continue
            verb, *rest = peer.recv(100).decode().strip("\0").split()
            peer.sendall(" ".join(["ok", *respond(verb, *rest), "\n"]).encode())
        except OSError, ValueError:
            peers = [other for other in peers if other is not peer]
