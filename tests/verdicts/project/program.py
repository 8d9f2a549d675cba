"""program.py operations.py NAME=FUNCTION...: a lasting client that calls the functions of that file."""

import json
import socket
import sys

import operations

pairs = (word.split("=") for word in sys.argv[2:])
functions, client = {name: getattr(operations, function) for name, function in pairs}, None
for request in map(json.loads, sys.stdin):
    function, has_sent = functions[request["f"]], False
    socket.setdefaulttimeout(request["timeout"])
    try:
        client = request["client"] = client or functions["connect"](request["host"])
        names = function.__code__.co_varnames[: function.__code__.co_argcount]
        has_sent = True
        answer = {"ok": function(*map(request.get, names))}
    except operations.Refused as error:
        answer = {"fail": f"Refused: {error}"}
    except OSError as error:
        client, answer = None, {"info" if has_sent else "fail": repr(error)}
    print(json.dumps(answer), flush=True)
