"""A learning switch for OpenFlow 1.3 that is a program of its own, and needs only the standard library.

python -S command_controller.py PORT [OPTION...]

forgetful     keep all entries when a port changes
late          listen only after 20 seconds
polls         sleep a little before each look at the connections
once=FOLDER   listen only in the first start, which leaves a file in that folder
fragile       exit when a switch hangs up
version=N     offer this wire version of OpenFlow
config=FILE   print that file at the start and after SIGHUP
peer=NAME     tell that controller over TCP of each port that changes, and delete entries when told
blind         pass on the changes of ports, but act only on those that the peer tells of
"""

import contextlib
import os
import select
import signal
import socket
import struct
import sys
import time

HELLO, ECHO_REQUEST, ECHO_REPLY, FEATURES_REQUEST, FEATURES_REPLY = 0, 2, 3, 5, 6
PACKET_IN, PORT_STATUS, PACKET_OUT, FLOW_MOD = 10, 12, 13, 14
FLOOD, CONTROLLER, ANY = 0xFFFFFFFB, 0xFFFFFFFD, 0xFFFFFFFF
ADD, DELETE = 0, 3
PEER_PORT = 7000
TICK_SECONDS = 0.25

options = dict(word.partition("=")[::2] for word in sys.argv[2:])
switches = {}  # connection -> the bytes that are no whole message yet
learned = {}  # connection -> address -> port
peers = []


def send(switch, kind, body=b""):
    version = int(options.get("version", 4))
    with contextlib.suppress(OSError):
        switch.sendall(struct.pack("!BBHI", version, kind, 8 + len(body), 0) + body)


def output(port):
    return struct.pack("!HHIH6x", 0, 16, port, 0xFFFF)


def flow_mod(switch, command, priority=0, fields=b"", port=0):
    match = struct.pack("!HH", 1, 4 + len(fields)) + fields
    match += bytes(-len(match) % 8)
    actions = struct.pack("!HH4x", 4, 24) + output(port) if port else b""
    head = struct.pack("!QQBBHHHIIIH2x", 0, 0, 0, command, 0, 0, priority, ANY, ANY, ANY, 0)
    send(switch, FLOW_MOD, head + match + actions)


def forget(switch):
    learned[switch] = {}
    flow_mod(switch, DELETE)
    flow_mod(switch, ADD, port=CONTROLLER)


def forget_all():
    for switch in switches:
        forget(switch)


def on_packet(switch, message):
    match_bytes, in_port = struct.unpack_from("!H4xI", message, 26)
    frame = message[24 + (match_bytes + 7) // 8 * 8 + 2 :]
    learned[switch][frame[6:12]] = in_port
    port = learned[switch].get(frame[:6], FLOOD)
    if port != FLOOD:
        fields = b"\x80\x00\x06\x06" + frame[:6] + b"\x80\x00\x08\x06" + frame[6:12]
        flow_mod(switch, ADD, 1, fields, port)  # learns
    send(switch, PACKET_OUT, struct.pack("!IIH6x", ANY, in_port, 16) + output(port) + frame)


def on_message(switch, message):
    kind = message[1]
    if kind == HELLO:
        send(switch, FEATURES_REQUEST)
    elif kind == FEATURES_REPLY:
        forget(switch)
    elif kind == ECHO_REQUEST:
        send(switch, ECHO_REPLY)
    elif kind == PACKET_IN:
        on_packet(switch, message)
    elif kind == PORT_STATUS and "forgetful" not in options:
        tell_peer()
        if "blind" not in options:
            forget_all()


def tell_peer():
    if "peer" not in options:
        return
    try:
        with socket.create_connection((options["peer"], PEER_PORT)) as peer:
            peer.sendall(b"changed\n")
    except OSError:
        print("the peer is unreachable")


def receive(connection):
    try:
        return connection.recv(65536)
    except OSError:
        return b""


def read(switch):
    data = receive(switch)
    if not data:
        if "fragile" in options:
            forget_all()
            sys.exit("a switch has hung up")
        del switches[switch]
        switch.close()
        return
    data = switches[switch] + data
    while len(data) >= 8 and len(data) >= (size := int.from_bytes(data[2:4], "big")):
        on_message(switch, data[:size])
        data = data[size:]
    switches[switch] = data


def print_config(*_):
    with open(options["config"]) as file:
        print("config", file.read().strip())


def main():
    print("starting")
    if "config" in options:
        print_config()
        signal.signal(signal.SIGHUP, print_config)
    if "late" in options:
        time.sleep(20)
    if "once" in options:
        if os.path.exists(f"{options['once']}/started"):
            time.sleep(1000)
        open(f"{options['once']}/started", "w").close()
    listener = socket.create_server(("127.0.0.1", int(sys.argv[1])))
    listeners = (
        [listener, socket.create_server(("", PEER_PORT))] if "peer" in options else [listener]
    )
    while True:
        if "polls" in options:
            time.sleep(0.03)
        for ready in select.select([*listeners, *switches, *peers], [], [], TICK_SECONDS)[0]:
            if ready is listener:
                switch = listener.accept()[0]
                switches[switch] = b""
                learned[switch] = {}
                send(switch, HELLO)
            elif ready in listeners:
                peers.append(ready.accept()[0])
            elif ready in switches:
                read(ready)
            else:
                hear(ready)


def hear(peer):
    if receive(peer):
        print("the peer tells of a change")
        forget_all()
    else:
        peers.remove(peer)
        peer.close()


main()
