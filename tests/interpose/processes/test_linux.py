"""The same program prints the same on Linux and as a process of demi."""

from __future__ import annotations

import signal
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from demi.core.errors import TargetError
from demi.interpose.processes.programs.program import Server
from demi.interpose.processes.world import ProcessWorld

STEPS = 100_000


def by_hand(command: list[str], folder: Path) -> list[str]:
    """What it prints on Linux, and how it ends."""
    done = subprocess.run(
        command,
        check=False,
        cwd=folder,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=60,
    )
    code = done.returncode
    ended = signal.Signals(-code).name if code < 0 else f"exit {code}"
    return [*done.stdout.splitlines(), *done.stderr.splitlines(), ended]


def held(command: list[str], folder: Path) -> list[str]:
    """The same under demi."""
    world = ProcessWorld({"n1": Server(command, ends=True), "n2": Server()}, beside=folder)
    try:
        world.reset(0)
        lines = world.outputs[0].lines
        for _ in range(STEPS):
            if not world.kernel.hosts[0].up or not (enabled := world.enabled()):
                break
            lines = world.outputs[0].lines
            world.take(enabled[0])
        failed = world.current.failure
        return [*lines, failed.error if failed else "exit 0"]
    except TargetError as error:
        return [str(error)]
    finally:
        world.close()


@pytest.mark.parametrize(
    "command",
    [
        "signals",
        "interfaces lo",
        "passing",
        "local",
        "numbers",
        "watching",
        "calls locks",
        "calls memory",
        "calls semaphores",
        "calls named",
        "calls exec",
        "calls descriptors",
        "calls handles",
        "calls many",
        "calls sleepers",
        "calls children",
        "drawn signals 0 80",
        "drawn locks 0 20",
        pytest.param("drawn signals 80 3000", marks=pytest.mark.soak),
        pytest.param("drawn locks 20 1000", marks=pytest.mark.soak),
    ],
)
def test_a_program_prints_what_it_prints_on_linux(
    command: str, programs: Path, tmp_path: Path
) -> None:
    words = f"{programs}/{command}".split()
    assert held(words, tmp_path) == by_hand(words, tmp_path)


@pytest.mark.slow
def test_random_socket_options_are_as_on_linux(tmp_path: Path) -> None:
    try:
        socket.socket(socket.AF_INET6).close()
    except OSError:
        pytest.skip("this machine has no IPv6")
    words = [sys.executable, "-S", str(Path(__file__).with_name("socket_options.py")), "150"]
    assert held(words, tmp_path) == by_hand(words, tmp_path)


def test_a_node_has_an_interface_with_its_address(programs: Path, tmp_path: Path) -> None:
    assert held([f"{programs}/interfaces", "eth0"], tmp_path) == [
        "eth0 11043 hardware 1 02:42:0a:00:00:01",
        "eth0 11043 10.0.0.1 of 255.255.0.0",
        "asked: 10.0.0.1 flags 1043 mtu 1500",
        "number 2",
        "exit 0",
    ]


def test_chance_of_the_processor_is_that_of_the_node(programs: Path, tmp_path: Path) -> None:
    if not {"rdrand", "rdseed"} <= {*Path("/proc/cpuinfo").read_text("utf-8").split()}:
        pytest.skip("the processor has none")
    command = [f"{programs}/chance"]
    said, ended = held(command, tmp_path)
    done, *numbers = said.split()
    assert (done, ended) == ("4", "exit 0")
    assert [len(one) for one in numbers] == [4, 8, 16, 16] and len({*numbers}) == 4
    assert [held(command, tmp_path) for _ in range(3)] == [[said, ended]] * 3
    assert by_hand(command, tmp_path) != [said, ended]


ASKS = """
import socket
for kind in ((2, 2, 136), (40, 1, 0)):
    try: socket.socket(*kind)
    except OSError as error: print(error.errno)
try: socket.socket(10, 2).setsockopt(41, 66, 1)
except OSError as error: print(error.errno)
for option in (30, 36):
    try: socket.socket().setsockopt(6, option, 1)
    except OSError: pass
"""


def test_sockets_and_options_that_no_node_has_are_refused_by_name() -> None:
    world = ProcessWorld({"n1": Server([sys.executable, "-S", "-c", ASKS], ends=True)})
    try:
        world.reset(0)
        assert world.outputs[0].lines == ["93", "97", "92"]
        told = [line.partition(":")[0] for line in world.notices.take()]
    finally:
        world.close()
    assert told == [
        "n1 asked for sockets of UDP-Lite, which demi does not provide",
        "n1 asked for sockets of the family VSOCK, which demi does not provide",
        "n1 asked for the socket option IPV6_RECVTCLASS, which demi does not provide",
        "programs do without these features, which is usually harmless",
    ]


@pytest.mark.parametrize("runs", [60, pytest.param(3000, marks=pytest.mark.slow)])
def test_random_waits_for_pipes_are_as_on_linux(runs: int, programs: Path, tmp_path: Path) -> None:
    words = [sys.executable, "-S", str(Path(__file__).parent.parent / "waits.py"), str(runs), "1"]
    assert held(words, tmp_path) == by_hand(words, tmp_path)
