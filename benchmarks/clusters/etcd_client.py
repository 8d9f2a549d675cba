"""The client of `etcd_episodes.py`. It writes to each member about once a second, and then reads there.

Usage: etcd_client.py NAME=ADDRESS...
Commands on standard input: "write MEMBER COUNT", "transfer MEMBER MEMBER" and "defragment MEMBER".
It prints "acked REVISION VALUE MEMBER" or "failed REASON MEMBER" for a write, and
"state REVISION VALUE MEMBER" for what the member itself then has.
"""

import base64
import itertools
import json
import os
import sys
import threading
import time
from contextlib import suppress
from http.client import HTTPConnection, HTTPException

ADDRESSES = dict(argument.split("=") for argument in sys.argv[1:])
KEY = base64.b64encode(b"x").decode()
values = itertools.count()


def post(connection, path, **body):
    """Return the response to a call. Raises OSError if it fails."""
    try:
        connection.request("POST", f"/v3/{path}", json.dumps(body))
        response = connection.getresponse()
        content = response.read()
    except (OSError, HTTPException) as error:
        connection.close()
        raise OSError(type(error).__name__) from error
    if response.status != 200:
        raise OSError(response.status)
    return json.loads(content)


def connect(member):
    return HTTPConnection(ADDRESSES[member], 2379, timeout=3)


def report(*words):
    os.write(1, (" ".join(map(str, words)) + "\n").encode())


def write_once(member, connection):
    value = base64.b64encode(b"%06d" % next(values)).decode()
    try:
        revision = post(connection, "kv/put", key=KEY, value=value)["header"]["revision"]
        report("acked", revision, value, member)
        for entry in post(connection, "kv/range", key=KEY, serializable=True).get("kvs", ()):
            report("state", entry["mod_revision"], entry["value"], member)
    except OSError as error:
        report("failed", error, member)


def write_steadily(member):
    connection = connect(member)
    while True:
        time.sleep(1.1)
        write_once(member, connection)


def write(member, count):
    for _ in range(int(count)):
        start(write_once, member, connect(member))


def transfer(member, to):
    with suppress(OSError):
        connection = connect(member)
        ids = {one["name"]: one["ID"] for one in post(connection, "cluster/member/list")["members"]}
        post(connection, "maintenance/transfer-leadership", targetID=ids[to])


def defragment(member):
    with suppress(OSError):
        post(connect(member), "maintenance/defragment")


def start(function, *arguments):
    threading.Thread(target=function, args=arguments, daemon=True).start()


for name in ADDRESSES:
    start(write_steadily, name)
for line in sys.stdin:
    command, *arguments = line.split()
    start({"write": write, "transfer": transfer, "defragment": defragment}[command], *arguments)
