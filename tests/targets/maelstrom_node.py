"""A Maelstrom node for every workload, which keeps its state in `lin-kv`: `maelstrom_node.py [local]`.

With `local`, each node keeps the state to itself, which breaks every workload that has any.
With `drops-zero`, it acknowledges a write of 0 without storing it. With `one-digit`, it looks only at
the first digit of a key. With `drops-repeats`, it takes a value that any key has had for a retry.
"""

import itertools
import json
import sys

numbers, waiting, own = itertools.count(1), [], {}
is_broadcast = False


def send(to, /, **body):
    print(json.dumps({"src": me, "dest": to, "body": body}), flush=True)


def ask(**request):
    send("lin-kv", msg_id=next(numbers), key="state", **request)
    while (message := json.loads(sys.stdin.readline()))["src"] != "lin-kv":
        waiting.append(message)
    return message["body"]


def is_repeat(state, value):
    lists = (stored for stored in state.values() if isinstance(stored, list))
    return "drops-repeats" in sys.argv and any(value in stored for stored in lists)


def place(key):
    return key[0] if "one-digit" in sys.argv else key


def transact(state, steps):
    for step in steps:
        kind, key, value = step
        if kind == "r":
            step[2] = state.get(str(key))
        elif not is_repeat(state, value):
            state[str(key)] = [*state.get(str(key), ()), value] if kind == "append" else value
    return {"txn": steps}


def apply(state, body):
    kind, key = body["type"], str(body.get("key"))
    if "drops-zero" in sys.argv and 0 in (body.get("value"), body.get("message")):
        return {}
    if kind == "cas" and state.get(key) != body["from"]:
        return {"type": "error", "code": 22}
    if kind in ("write", "cas"):
        state[key] = body.get("value", body.get("to"))
    elif kind == "generate" or "delta" in body:
        state["None"] = state.get("None", 0) + body.get("delta", 1)
    elif kind == "send":
        assert key.isdigit()  # As in Maelstrom itself.
        log = state.setdefault(place(key), [])
        if not is_repeat(state, body["msg"]):
            log.append(body["msg"])
        return {"offset": max(len(log) - 1, 0)}
    elif kind == "poll":
        logs = {key: [*enumerate(state.get(place(key), ()))] for key in body["offsets"]}
        return {"msgs": {key: logs[key][first:] for key, first in body["offsets"].items()}}
    elif kind == "txn":
        return transact(state, [[*step] for step in body["txn"]])
    elif kind == "broadcast":
        state.setdefault("messages", []).append(body["message"])
    elif kind == "commit_offsets":
        state["offsets"] = body["offsets"]
    value = state.get(key, 0 if key == "None" else None)
    return {
        "generate": {"id": value},
        "read": {"messages": state.get("messages")} if is_broadcast else {"value": value},
        "echo": {"echo": body.get("echo")},
        "list_committed_offsets": {"offsets": state.get("offsets", {})},
    }.get(kind, {})


def serve(body):
    while "local" not in sys.argv and body["type"] not in ("init", "topology"):
        old = ask(type="read").get("value", "{}")
        reply = apply(state := json.loads(old), body)
        change = {"from": old, "to": json.dumps(state), "create_if_not_exists": True}
        if change["to"] == old or ask(type="cas", **change)["type"] == "cas_ok":
            return reply
    return apply(own, body)


while message := waiting.pop(0) if waiting else json.loads(sys.stdin.readline()):
    me, request = message["dest"], message["body"]
    is_broadcast |= request["type"] == "topology"
    answer = {"type": request["type"] + "_ok", **serve(request)}
    send(message["src"], **answer, in_reply_to=request["msg_id"])
