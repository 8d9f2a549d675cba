"""A client of MongoDB without a library.

Its last functions are the operations of the replica set's workload. As a program, it is
`client.py HOSTS add VALUE` and `client.py HOSTS read`.

HOSTS are one server, or the members of a replica set with a comma between them, which `client.py HOSTS
initiate` makes of them.  WRITE_CONCERN in the environment: when a write is acknowledged.
"""

import json
import os
import socket
import struct
import sys
import time
from typing import Any


def document(value: dict[str, Any]) -> bytes:
    """Encode a dictionary as a BSON document."""
    fields = b""
    for name, one in value.items():
        kind, body = encoded(one)
        fields += bytes([kind]) + name.encode() + b"\0" + body
    return struct.pack("<i", len(fields) + 5) + fields + b"\0"


def encoded(value: Any) -> tuple[int, bytes]:
    """Return the BSON type code and the encoded bytes of a value."""
    if isinstance(value, bool):
        return 8, bytes([value])
    if isinstance(value, int):
        return 16, struct.pack("<i", value)
    if isinstance(value, str):
        return 2, struct.pack("<i", len(value.encode()) + 1) + value.encode() + b"\0"
    if isinstance(value, list):
        return 4, document({str(number): one for number, one in enumerate(value)})
    return 3, document(value)


SIZES = {1: 8, 7: 12, 8: 1, 9: 8, 10: 0, 16: 4, 17: 8, 18: 8}


def decoded(data: bytes, at: int) -> dict[str, Any]:
    """Decode the BSON document at offset `at`, with its numbers, strings, booleans and subdocuments."""
    found: dict[str, Any] = {}
    at += 4
    while data[at]:
        kind, end = data[at], data.index(b"\0", at + 1)
        name, at = data[at + 1 : end].decode(), end + 1
        if kind in SIZES:
            value = data[at : at + SIZES[kind]]
            found[name] = (
                struct.unpack("<d", value)[0] if kind == 1 else int.from_bytes(value, "little")
            )
            at += SIZES[kind]
            continue
        (size,) = struct.unpack_from("<i", data, at)
        if kind in (3, 4):
            found[name] = decoded(data, at)
            at += size
        else:
            found[name] = data[at + 4 : at + 3 + size].decode("utf-8", "replace")
            at += 4 + size + (kind == 5)
    return found


class Connection:
    """A connection to one MongoDB server."""

    def __init__(self, host: str) -> None:
        self.socket = socket.create_connection((host, 27017), 10)

    def ask(self, database: str = "demi", **command: Any) -> dict[str, Any]:
        """Send a command and return the reply. An error leaves the outcome unknown."""
        body = bytes(5) + document({**command, "$db": database})
        self.socket.sendall(struct.pack("<4i", 16 + len(body), 1, 0, 2013) + body)
        answers = self.socket.makefile("rb")
        size = answers.read(4)
        if len(size) < 4:
            raise RuntimeError("the connection is closed")
        answer = decoded(answers.read(int.from_bytes(size, "little") - 4), 17)
        if not answer["ok"] or "writeErrors" in answer or "writeConcernError" in answer:
            raise RuntimeError(json.dumps(answer))
        return answer

    def close(self) -> None:
        self.socket.close()


def started(host: str) -> Connection:
    """Connect to a server, retrying until it listens."""
    while True:
        try:
            return Connection(host)
        except OSError:
            time.sleep(0.2)


def initiated(first: Connection, hosts: list[str]) -> bool:
    """Try to initiate the replica set, and return whether it now exists."""
    listed = [{"_id": at, "host": f"{host}:27017"} for at, host in enumerate(hosts)]
    soon = {"electionTimeoutMillis": 1000, "heartbeatIntervalMillis": 500}
    config = {"_id": "set", "members": listed, "settings": soon}
    try:
        first.ask(database="admin", replSetInitiate=config)
    except (OSError, RuntimeError) as why:
        return "AlreadyInitialized" in str(why)
    return True


def primary(hosts: list[str]) -> Connection:
    """Poll the hosts until one is the writable primary, and return a connection to it."""
    while True:
        for host in hosts:
            try:
                found = Connection(host)
                if found.ask(hello=1)["isWritablePrimary"]:
                    return found
            except OSError:  # it is not there, or not yet
                pass
        time.sleep(0.5)


def insert(client: Connection, value: str, concern: object) -> None:
    client.ask(insert="x", documents=[{"_id": value}], writeConcern=concern)


def connect(host: str) -> Connection:
    """Connect to the member that this one takes for the primary, as a driver does."""
    member = Connection(host)
    named = member.ask(hello=1).get("primary", host).partition(":")[0]
    if named == host:
        return member
    member.close()
    return Connection(named)


def initiate(client: Connection, hosts: list[str]) -> None:
    if not initiated(client, hosts):
        raise RuntimeError("the replica set could not be initiated")


def add_to_set(client: Connection, value: int, majority: bool) -> None:
    insert(client, str(value), {"w": "majority" if majority else 1})


def read_set(client: Connection, majority: bool) -> list[str]:
    level = "linearizable" if majority else "local"
    found = client.ask(find="x", batchSize=1000, readConcern={"level": level})
    return [one["_id"] for one in found["cursor"]["firstBatch"].values()]


def main(hosts: str, what: str, value: str = "") -> None:
    members = hosts.split(",")
    concern = json.loads(os.environ.get("WRITE_CONCERN", "{}"))
    if what == "initiate":
        first, *_ = map(started, members)
        while not initiated(first, members):
            time.sleep(1)
            first = started(members[0])
    elif what == "add":
        insert(primary(members), value, concern)
        print("true")
    else:
        print(json.dumps(read_set(primary(members), concern["w"] == "majority")))


if __name__ == "__main__":
    try:
        main(*sys.argv[1:])
    except RuntimeError as error:
        sys.exit(str(error))
