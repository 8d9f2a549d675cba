"""Run a test command, and perhaps its server, with their connections in the hands of the `demi` command.

This is a process of its own, because a confinement begins with a fork, which demi's threads forbid.
"""

from __future__ import annotations

import json
import os
import socket
import subprocess
import sys
import time
from contextlib import suppress
from typing import Any

from demi.confinement.child import confine
from demi.confinement.policy import Policy
from demi.confinement.private_view import can_keep_files, keep_files
from demi.core.errors import DemiError
from demi.interpose.processes.agent.demi_isolated import admit_agents

NOT_STARTED = 125
"""The exit code if the command was never run."""


def is_listening(address: tuple[str, int]) -> bool:
    """Return whether a server accepts connections at an address."""
    with suppress(OSError):
        socket.create_connection(address, 5).close()
        return True
    return False


def main(text: str) -> int:
    """Run the plan in this JSON text, and return the command's exit code."""
    plan: dict[str, Any] = json.loads(text)
    is_read_only = False
    if plan["scratch"] and can_keep_files():
        try:
            is_read_only = not keep_files(os.getcwd(), plan["scratch"])
        except OSError as error:
            sys.stderr.write(f"demi: cannot keep the command from changing your files: {error}\n")
            return NOT_STARTED
    if is_read_only:
        sys.stderr.write(
            "demi: this system gives the project no private copy, so the command cannot write in it;"
            " --allow-escape file lets it change real files\n"
        )
    if plan["router"] is not None:
        questions = socket.socket(fileno=plan["router"]).makefile("rwb")

        def route(host: str, port: int, is_inside: bool) -> int:
            """Ask the `demi` command where a connection goes."""
            questions.write(json.dumps([host, port, is_inside]).encode() + b"\n")
            questions.flush()
            return int(questions.readline())

        endpoints = tuple(("127.0.0.1", port) for port in plan["ports"])
        policy = Policy((), endpoints, restrict_files=False, route=route, only_routes=plan["open"])
        try:
            is_supervised = confine(policy).supervised
        except DemiError as error:
            sys.stderr.write(f"{error}\n")
            return NOT_STARTED
        if not is_supervised and not plan["open"]:
            sys.stderr.write("demi: this system does not let demi confine the command\n")
            return NOT_STARTED
    if plan["start"]:
        server = subprocess.Popen(plan["start"], shell=True)
        while not is_listening((plan["server"][0], plan["server"][1])):
            if server.poll():  # After 0 it may go on as a daemon.
                sys.stderr.write(
                    f"demi: the command of --start has ended with {server.returncode}\n"
                )
                return NOT_STARTED
            time.sleep(0.1)
        if not plan["command"]:
            return server.wait()
    try:
        words, variables = admit_agents(plan["command"], os.environ) or (plan["command"], None)
        return subprocess.call(words, env=variables)
    except OSError as error:
        sys.stderr.write(f"demi: cannot run {plan['command'][0]}: {error.strerror}\n")
        return NOT_STARTED
