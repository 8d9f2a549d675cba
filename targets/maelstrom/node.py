"""A small Maelstrom node with two bugs, which `node.py careful` avoids.

In broadcast, it sends each message only once, although it may be lost. In lin-kv, n1 owns the values,
but the other nodes answer reads from their own, possibly stale, copies.
"""

import json
import os
import select
import sys
from typing import Any

Body = dict[str, Any]
RETRY = 1.0  # seconds


class Node:
    """A Maelstrom node. Each message type has an `on_` method that returns the reply, or None."""

    def __init__(self, careful: bool) -> None:
        self.careful = careful
        self.name, self.others, self.leader = "", [""], ""
        self.messages: list[Any] = []
        self.untold: dict[tuple[str, Any], None] = {}  # (node, message) that has not been confirmed
        self.values: Body = {}  # of the leader, or the copy of another node

    def send(self, to: str, **body: Any) -> None:
        """Send a message by printing it as a line of JSON."""
        print(json.dumps({"src": self.name, "dest": to, "body": body}), flush=True)

    def take(self, src: str, body: Body) -> None:
        """Dispatch an incoming message to its handler, and send the reply, if any."""
        answer = getattr(self, f"on_{body['type']}")(src, body)
        if answer is not None:
            self.send(src, **answer, in_reply_to=body["msg_id"])

    def on_init(self, src: str, body: Body) -> Body:
        """Learn this node's name, its peers and the leader from the `init` message."""
        self.name, self.leader = body["node_id"], body["node_ids"][0]
        self.others = [one for one in body["node_ids"] if one != self.name]
        return {"type": "init_ok"}

    def on_topology(self, src: str, body: Body) -> Body:
        """Acknowledge the topology but ignore it: this node broadcasts to all others directly."""
        return {"type": "topology_ok"}

    def on_echo(self, src: str, body: Body) -> Body:
        """Reply to an echo request with the same value."""
        return {"type": "echo_ok", "echo": body["echo"]}

    # ---- broadcast

    def on_broadcast(self, src: str, body: Body) -> Body:
        """Store a client's broadcast message, and send it to all other nodes."""
        self.messages.append(body["message"])
        self.untold |= dict.fromkeys((other, body["message"]) for other in self.others)
        for other in self.others:
            self.send(other, type="tell", message=body["message"])
        return {"type": "broadcast_ok"}

    def on_tell(self, src: str, body: Body) -> None:
        """Store a message that another node has broadcast, and acknowledge it."""
        if body["message"] not in self.messages:
            self.messages.append(body["message"])
        self.send(src, type="heard", message=body["message"])

    def on_heard(self, src: str, body: Body) -> None:
        """Record that another node has acknowledged a broadcast message."""
        self.untold.pop((src, body["message"]), None)

    def tell_again(self) -> None:
        """Resend the broadcast messages that have not been acknowledged."""
        for other, message in self.untold:
            self.send(other, type="tell", message=message)

    # ---- values

    def on_read(self, src: str, body: Body) -> Body | None:
        """Answer a read of the broadcast messages or of a key; the buggy version uses its local copy."""
        if "key" not in body:
            return {"type": "read_ok", "messages": self.messages}
        if self.name != self.leader and not self.careful:
            return {"type": "read_ok", "value": self.values.get(body["key"])}
        return self.on_write(src, body)

    def on_write(self, src: str, body: Body) -> Body | None:
        """Apply a key-value request if this node is the leader, or else forward it there."""
        if self.name == self.leader:
            return self.change(body)
        self.send(self.leader, type="forward", client=src, request=body)
        return None

    on_cas = on_write

    def on_forward(self, src: str, body: Body) -> None:
        """Apply a request that a follower has forwarded, and send the result back."""
        self.send(src, **{**body, "type": "result", "answer": self.change(body["request"])})

    def on_result(self, src: str, body: Body) -> None:
        """Update the local copy from the leader's result, and reply to the client."""
        request, answer = body["request"], body["answer"]
        if answer["type"] in ("write_ok", "cas_ok"):
            self.values[request["key"]] = request.get("value", request.get("to"))
        self.send(body["client"], **answer, in_reply_to=request["msg_id"])

    def change(self, body: Body) -> Body:
        """Apply a read, write or compare-and-set to the leader's values, and return the reply."""
        key, value = body["key"], self.values.get(body["key"])
        if body["type"] == "read":
            return {"type": "read_ok", "value": value}
        if body["type"] == "cas" and value != body["from"]:
            return {"type": "error", "code": 22, "text": f"it is {value}"}
        self.values[key] = body["to"] if body["type"] == "cas" else body["value"]
        return {"type": f"{body['type']}_ok"}


node, rest = Node("careful" in sys.argv), b""
while True:
    patience = RETRY if node.careful and node.untold else None
    if not select.select([0], [], [], patience)[0]:
        node.tell_again()
        continue
    data = os.read(0, 65536)
    if not data:
        break
    *lines, rest = (rest + data).split(b"\n")
    for line in lines:
        message = json.loads(line)
        node.take(message["src"], message["body"])
