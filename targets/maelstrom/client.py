"""A Maelstrom client for one node: `client.py NAME NODE`.

Each input line is either a message or an operation, {"body": REQUEST, "gives": FIELD}. The client sends
the request, and prints the operation's result when the reply arrives.
"""

import json
import os
import select
import sys
import time
from typing import Any

TIMEOUT = 5.0  # seconds; then nobody knows
NO_KEY = 20  # the error of a read of nothing
UNKNOWN = 0, 13  # errors that do not say what happened
me, node = sys.argv[1:]
rest = b""
lines: list[Any] = []


def next_line(until: float | None = None) -> Any:
    """Return the next JSON line of standard input, or None if the deadline `until` passes first."""
    global rest
    while not lines:
        left = None if until is None else until - time.monotonic()
        if left is not None and (left <= 0 or not select.select([0], [], [], left)[0]):
            return None
        data = os.read(0, 65536)
        if not data:
            sys.exit()
        *whole, rest = (rest + data).split(b"\n")
        lines.extend(json.loads(line) for line in whole)
    return lines.pop(0)


def answer_to(number: int, waiting: list[Any]) -> Any:
    """Wait for the reply to request `number`, or return None on timeout. New operations go to `waiting`."""
    until = time.monotonic() + TIMEOUT
    while (line := next_line(until)) is not None:
        if "src" not in line:
            waiting.append(line)
        elif line["body"].get("in_reply_to") == number:
            return line["body"]
    return None


waiting: list[Any] = []
number = 0
while True:
    operation = waiting.pop(0) if waiting else next_line()
    if operation is None or "src" in operation:  # an answer that came too late
        continue
    number += 1
    request = {**operation["body"], "msg_id": number}
    print(json.dumps({"src": me, "dest": node, "body": request}), flush=True)
    answer = answer_to(number, waiting)
    said: dict[str, Any]
    if answer is None or answer.get("code") in UNKNOWN:
        said = {"info": "nobody knows"}
    elif answer.get("code") == NO_KEY and request["type"] == "read":
        said = {"ok": None}
    elif answer["type"] == "error":
        said = {"fail": answer["code"]}
    else:
        said = {"ok": answer.get(operation.get("gives"))}
    print(json.dumps(said), flush=True)
