"""A Maelstrom node that serves requests concurrently, with one trait: `maelstrom_traits.py TRAIT`."""

import itertools
import json
import os
import select
import sys
import time

TRAIT = sys.argv[1]
HUB = TRAIT.removeprefix("hub-") if TRAIT.startswith("hub-") else None
me, everyone, seen, callbacks, numbers = "", [], set(), {}, itertools.count(1)


def send(to, body):
    os.write(1, json.dumps({"src": me, "dest": to, "body": body}).encode() + b"\n")


def append(key, message):
    while True:
        old = (yield {"type": "read", "key": key}).get("value", [])
        write = {"type": "write", "key": key, "value": [*old, message]}
        swap = {"type": "cas", "key": key, "from": old, "to": [*old, message]}
        reply = yield write if TRAIT == "racy" else {**swap, "create_if_not_exists": True}
        if reply["type"] != "error":
            return {"offset": len(old)}


def serve(body):
    """Yield the requests to lin-kv that an operation needs, and return its reply."""
    kind = body["type"]
    if f"no-{kind}" == TRAIT:
        return {"type": "error", "code": 10}
    if kind == "cas" and TRAIT == "blind-cas":
        yield {"type": "write", "key": body["key"], "value": body["to"]}
    elif kind == "write" and TRAIT == "skips-repeats" and body["value"] in seen:
        pass
    elif kind == "send":
        return (yield from append(body["key"], body["msg"]))
    elif "key" in body:
        seen.add(body.get("value", -1))
        return (yield body)
    elif kind == "broadcast":
        seen.add(body["message"])
    logs = {}
    for key, first in body["offsets"].items() if kind == "poll" else ():
        logs[key] = [*enumerate((yield {"type": "read", "key": key}).get("value", []))][first:]
    return {
        "poll": {"msgs": logs},
        "list_committed_offsets": {"offsets": {}},
        "read": {"messages": sorted(seen)},
    }.get(kind, {})


def resume(request, task, reply):
    try:
        body, number = task.send(reply), next(numbers)
        callbacks[number] = request, task
        send("lin-kv", {**body, "msg_id": number})
    except StopIteration as end:
        kind, number = request["body"]["type"], request["body"]["msg_id"]
        send(request["src"], {"type": f"{kind}_ok", **end.value, "in_reply_to": number})


rest, due = b"", 0
while True:
    if not select.select([0], [], [], max(0, due - time.monotonic()) if HUB else None)[0]:
        due = time.monotonic() + 1
        for other in everyone if me == HUB else [HUB]:
            send(other, {"gossip": sorted(seen)})
        continue
    *lines, rest = (rest + os.read(0, 65536)).split(b"\n")
    for message in map(json.loads, lines):
        me, body = message["dest"], message["body"]
        everyone = body.get("node_ids", everyone)
        seen.update(body.get("gossip", ()))
        if "in_reply_to" in body:
            resume(*callbacks.pop(body["in_reply_to"]), body)
        elif body.get("msg_id"):
            resume(message, serve(body), None)
