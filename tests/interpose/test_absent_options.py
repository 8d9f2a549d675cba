"""What sockets of the simulated machine do not have is refused by name, and the program's line is told."""

from __future__ import annotations

import socket
import sys
from pathlib import Path
from typing import Any

import pytest
from needs import require

from demi.core.errors import ContractError
from demi.interpose.asyncio.host import Service
from demi.interpose.asyncio.world import AsyncioWorld
from demi.interpose.processes.programs.program import Server
from demi.interpose.processes.world import ProcessWorld
from demi.interpose.threads.program import Program
from demi.interpose.threads.world import ThreadsWorld
from demi.machine.options import unsupported_option_name

PROGRAM = """
import socket

def main():
    one = socket.socket(type=socket.SOCK_DGRAM)
    one.setsockopt(socket.IPPROTO_IP, socket.IP_MULTICAST_TTL, 2)
    one.setsockopt(socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, bytes([224, 0, 0, 1, 0, 0, 0, 0]))

def urgent():
    one, other = socket.socketpair()
    socket.create_connection(socket.create_server(("", 7)).getsockname()).send(b"x", socket.MSG_OOB)
"""


@pytest.fixture
def program(tmp_path: Path) -> Path:
    file = tmp_path / "joins.py"
    file.write_text(PROGRAM)
    return file


async def joins(host: Any) -> None:
    socket.socket(type=socket.SOCK_DGRAM).setsockopt(0, 35, b"\xe0\0\0\1\0\0\0\0")


@pytest.mark.slow
def test_services_and_threads_end_with_the_line(program: Path) -> None:
    said = "the socket option IP_ADD_MEMBERSHIP is not supported"
    with pytest.raises(ContractError, match=f"joins.main:7: {said}"):
        ThreadsWorld({"n1": Program(f"{program}:main")})
    with pytest.raises(ContractError, match=r"joins.urgent:11: urgent data \(MSG_OOB\)"):
        ThreadsWorld({"n1": Program(f"{program}:urgent")})
    with pytest.raises(ContractError, match=f"test_absent_options.joins:.*: {said}"):
        AsyncioWorld({"n1": Service(joins)})


def test_processes_get_an_error_and_a_notice(program: Path) -> None:
    require("ptrace")
    program.write_text(f"{PROGRAM}\ntry:\n    main()\nexcept OSError as error:\n    print(error)\n")
    world = ProcessWorld({"n1": Server([sys.executable, "-S", str(program)], ends=True)})
    try:
        assert "[Errno 92] Protocol not available" in world.reset(0).log
        (notice,) = world.notices.take()
    finally:
        world.close()
    assert notice.startswith("n1 asked for the socket option IP_ADD_MEMBERSHIP")
    assert "setsockopt" in notice


def test_an_option_may_be_switched_off() -> None:
    assert unsupported_option_name(6, 31, b"tls") == "TCP_ULP"
    assert not unsupported_option_name(6, 31, 0) and not unsupported_option_name(6, 1, 1)
