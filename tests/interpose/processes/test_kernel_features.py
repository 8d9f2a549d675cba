"""Native asynchronous I/O and the list of a node's sockets work as they do on Linux."""

from __future__ import annotations

import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

from demi.core.events import External, Kind
from demi.interpose.processes.programs.program import Server
from demi.interpose.processes.world import ProcessWorld

pytestmark = pytest.mark.needs("ptrace")
HERE = Path(__file__).parent


def output_of(world: ProcessWorld) -> list[str]:
    lines = [*world.reset(1).log]
    while world.enabled():
        lines += world.take(world.enabled()[0]).log
    return lines


def test_native_aio_gives_the_results_of_linux(tmp_path: Path) -> None:
    command = [sys.executable, "-S", str(HERE / "native_aio.py")]
    native = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    if not native.stdout.startswith("-22 0"):
        pytest.skip("this kernel has no native asynchronous I/O")
    with closing(ProcessWorld({"n1": Server(command, ends=True)})) as world:
        assert output_of(world)[:-1] == native.stdout.splitlines()
        assert world.finished == {0}


def test_a_power_loss_keeps_only_synced_asynchronous_writes() -> None:
    script = f"exec(open({str(HERE / 'native_aio.py')!r}).read()); input()"
    with closing(ProcessWorld({"n1": Server([sys.executable, "-S", "-c", script])})) as world:
        output_of(world)
        assert (world.folder_of("n1") / "log").read_text() == "entryentry"
        world.take(*world.offer([External(Kind.INJECT, ("n1",), "power_loss")]))
        assert (world.folder_of("n1") / "log").read_text() == "entry"


LISTENS = """
import os, socket, sys
servers = socket.create_server(("127.0.0.1", 47311)), socket.create_server(("::", 80), family=10)
client = socket.create_connection(("127.0.0.1", 47311))
os.system(sys.argv[1])
"""


def listed_by(command: str) -> list[list[str]]:
    server = Server([sys.executable, "-S", "-c", LISTENS, command], ends=True)
    with closing(ProcessWorld({"n1": server})) as world:
        return [line.split() for line in output_of(world)[:-1]]


def test_proc_lists_the_sockets_of_a_node() -> None:
    rows = [row[1:4] for row in listed_by("cat /proc/net/tcp /proc/net/tcp6") if row[0] != "sl"]
    assert rows == [
        ["0100007F:B8CF", "00000000:0000", "0A"],
        ["0100007F:C001", "0100007F:B8CF", "01"],
        [f"{'0' * 32}:0050", f"{'0' * 32}:0000", "0A"],
    ]


@pytest.mark.needs("ss")
def test_ss_lists_the_ports_that_a_node_listens_at() -> None:
    ports = [row[3].rpartition(":")[2] for row in listed_by("ss -ltn") if row[0] == "LISTEN"]
    assert ports == ["47311", "80"]


@pytest.mark.needs("ss")
def test_ss_names_the_process_that_listens() -> None:
    """Galera's state transfer waits until `ss` shows its own rsync at the port."""
    (row,) = [row for row in listed_by("ss -ltnp sport = :47311") if row[0] == "LISTEN"]
    assert row[-1].endswith(",pid=100,fd=3))")


def test_the_rights_of_a_socket_can_be_set_before_it_is_bound() -> None:
    """Open vSwitch does so for its control socket, and gives up if that fails."""
    script = "import os, socket; s = socket.socket(1); os.fchmod(s.fileno(), 0o700); s.bind('s'); print(1)"
    with closing(
        ProcessWorld({"n1": Server([sys.executable, "-S", "-c", script], ends=True)})
    ) as world:
        assert output_of(world)[0] == "1"
