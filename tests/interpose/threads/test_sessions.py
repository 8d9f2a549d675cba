"""Two sessions of one client that get the same answer, as those of a database do."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

import demi

SERVER = """
import socket, threading

ASKED = []

def answer(connection):
    ASKED.append(connection.recv(16).decode().strip())
    connection.sendall(b"ok\\n")

def serve():
    listener = socket.create_server(("0.0.0.0", 700))
    while True:
        threading.Thread(target=answer, args=(listener.accept()[0],)).start()
"""
CLIENT = """
import socket, threading

ANSWERED = []

def idle():
    threading.Event().wait()

def ask(name):
    with socket.create_connection(("server", 700)) as session:
        session.sendall(name.encode() + b"\\n")
        session.recv(16)
    ANSWERED.append(name)

def both():
    for name in ("first", "second"):
        threading.Thread(target=ask, args=(name,)).start()
"""


@pytest.mark.slow
def test_a_lenient_replay_gives_each_session_its_own_answer(tmp_path: Path) -> None:
    (tmp_path / "server.py").write_text(SERVER)
    (tmp_path / "client.py").write_text(CLIENT)
    nodes = {"server": f"{tmp_path}/server.py:serve", "client": f"{tmp_path}/client.py:idle"}
    target = demi.programs("sessions", nodes, items=(1, 1))

    @target.input("client")
    def both(program: Any) -> None:
        program.both()

    @target.observe("client")
    def answered(program: Any) -> dict[str, Any]:
        return {"names": tuple(program.ANSWERED)}

    @target.observe("server")
    def asked(program: Any) -> dict[str, Any]:
        return {"names": tuple(program.ASKED)}

    @target.invariant
    def answers_come_in_order(view: Any) -> str | None:
        got, asked = view["client"].names, view["server"].names
        return "an answer overtook another" if len(got) == 2 and got != asked else None

    (found,) = demi.fuzz(target, runs=100, seed=1, minimize=False).violations
    again = demi.replay(found.run, target, lenient=True)
    assert again.violation is not None
    assert again.violation.invariant == "answers_come_in_order"
