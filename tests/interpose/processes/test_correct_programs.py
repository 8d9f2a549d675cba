"""Programs that are correct on Linux do not fail under demi, and demi's limits are not blamed on them."""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Mapping
from contextlib import closing
from pathlib import Path
from typing import NamedTuple

import pytest
from needs import require

from demi.core.invariant import Failure
from demi.interpose.processes.assertions import OUTPUT_FILE, OUTPUT_VARIABLE
from demi.interpose.processes.output.unsupported import UnsupportedFeatureError
from demi.interpose.processes.programs import mounts
from demi.interpose.processes.programs.program import Server
from demi.interpose.processes.world import ProcessWorld

from .conftest import without_machine_code

pytestmark = pytest.mark.needs("ptrace")


class Run(NamedTuple):
    log: list[str]
    failure: Failure | None
    times: list[float]
    notices: tuple[str, ...]


def python(script: str, *, ends: bool = True) -> Server:
    return Server([sys.executable, "-S", "-c", script], ends=ends)


def run(servers: Server | Mapping[str, Server], steps: int = 300) -> Run:
    """Run until the program of the node `app` has ended."""
    with closing(
        ProcessWorld({"app": servers} if isinstance(servers, Server) else servers)
    ) as world:
        step, times = world.reset(1), []
        log = [*step.log]
        while world.kernel.hosts[world.index["app"]].up and world.enabled() and len(times) < steps:
            step = world.take(world.enabled()[0])
            log += step.log
            times.append(world.now)
        return Run(log, step.failure, times, world.notices.take())


SHORT_SLEEPS = """
import threading, time
worker = threading.Thread(target=lambda: [time.sleep(0.001) for _ in range(1000)], daemon=True)
worker.start()
worker.join(30)
assert not worker.is_alive()
"""
TICKS = "import time\nwhile True: time.sleep(0.1)"


@pytest.mark.parametrize("others", [{}, {"other": python(TICKS, ends=False)}])
def test_a_thousand_short_sleeps_take_a_second(others: dict[str, Server]) -> None:
    done = run({"app": python(SHORT_SLEEPS), **others})
    assert done.failure is None
    assert done.times[-1] == pytest.approx(1, abs=0.05)


@pytest.mark.slow
def test_short_sleeps_are_the_same_without_machine_code(monkeypatch: pytest.MonkeyPatch) -> None:
    done = run(python(SHORT_SLEEPS))
    without_machine_code(monkeypatch)
    assert run(python(SHORT_SLEEPS)) == done


def test_fast_ticks_do_not_use_up_a_run() -> None:
    servers = {"ticks": python(TICKS, ends=False), "app": Server("sleep 60", ends=True)}
    done = run(servers)
    assert done.times[-1] == pytest.approx(60, abs=0.01) and len(done.times) < 50


def test_ticks_that_delay_nothing_are_not_merged() -> None:
    assert run(python(TICKS, ends=False), steps=50).times[-1] == pytest.approx(5, abs=0.1)


BLOCKED = """
import os, socket, threading, time
ours, theirs = socket.socketpair()
got = []
thread = threading.Thread(target=lambda: got.append({call}))
thread.start()
time.sleep(0.2)
ours.setblocking(False)
{disturb}
time.sleep(0.2)
{release}
thread.join()
print(*got)
"""


@pytest.mark.parametrize(
    ("call", "disturb", "release", "result"),
    [
        (
            "os.read(ours.fileno(), 1)",
            "ours.send(b'y'); theirs.recv(1)",
            "theirs.send(b'x')",
            "b'x'",
        ),
        (
            "os.write(ours.fileno(), bytes(10**6))",
            "left = 10**6 - len(theirs.recv(10**5))",
            "while left: left -= len(theirs.recv(left))",
            "1000000",
        ),
    ],
)
def test_a_call_that_waits_goes_on_waiting(
    call: str, disturb: str, release: str, result: str
) -> None:
    done = run(python(BLOCKED.format(call=call, disturb=disturb, release=release)))
    assert done.log[0] == result and done.failure is None


POLLING = """
import os, select, socket, threading
ours, theirs = socket.socketpair()
ours.setblocking(False)
def receives():
    try:
        return ours.recv(1)
    except BlockingIOError:
        return False
threading.Timer(0.01, lambda: (theirs.send(b"x"), open("done", "w"))).start()
while not {condition}:
    pass
print("seen")
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    "condition", ["receives()", "select.select([ours], [], [], 0)[0]", "os.path.exists('done')"]
)
def test_time_passes_while_a_thread_polls(condition: str) -> None:
    assert run(python(POLLING.format(condition=condition))).log[0] == "seen"


@pytest.mark.slow
def test_each_node_has_its_own_temporary_folder() -> None:
    script = 'ls -A "$TMPDIR" | wc -l; touch "$TMPDIR/lock" && echo "$TMPDIR"; ls -A | wc -l'
    server = Server(["sh", "-c", script], ends=True)
    with closing(ProcessWorld({"a": server, "b": server})) as world:
        for _ in range(2):
            lines = [line for line in world.reset(0).log if "ended" not in line]
            assert lines[::3] == lines[2::3] == ["0", "0"]
            assert lines[1] != lines[4]
        assert not [notice for notice in world.notices.take() if "outside" in notice]


@pytest.mark.parametrize("write", ["echo x > {}", "mkdir {}"])
def test_only_a_write_that_succeeds_is_noted(
    write: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(mounts, "LAYERED", ())
    for path, is_noted in ((tmp_path / "absent/state", False), (tmp_path / "state", True)):
        done = run(
            Server(
                ["sh", "-c", f"{write.format(path)}; sleep 1; exit 1"], real_folders=[str(tmp_path)]
            )
        )
        assert any(f"writes {path}" in notice for notice in done.notices) == is_noted
        assert done.failure is not None
        assert ("other runs write" in repr(done.failure)) == is_noted


REFUSED = """
import ctypes, sys, time
def ask(): ctypes.CDLL(None).syscall(425, 1, 0)  # io_uring_setup
"""


@pytest.mark.parametrize(
    "script",
    [
        "time.sleep(1); ask(); sys.exit(1)",
        "ask(); time.sleep(1); sys.exit('no ring: Function not implemented')",
    ],
)
def test_an_exit_for_a_refused_call_is_no_crash(script: str) -> None:
    with pytest.raises(UnsupportedFeatureError, match="io_uring_setup"):
        run(python(REFUSED + script))


def test_a_program_that_can_do_without_a_call_still_crashes() -> None:
    assert run(python(REFUSED + "ask(); time.sleep(1); ask(); sys.exit(1)")).failure is not None


FALLS_BACK = """
import ctypes, errno, os, time
open("data", "w").close()
os.chmod("data", 0o644)
libc = ctypes.CDLL(None, use_errno=True)
for number in (452, 999, -1, 0x40000000 | 268):  # fchmodat2, two unknown ones, and fchmodat of x32
    assert libc.syscall(number, -100, b"data", 0o600, 0) == -1
    assert ctypes.get_errno() == errno.ENOSYS
assert os.stat("data").st_mode & 0o777 == 0o644  # The kernel has seen none of them.
os.chmod("data", 0o600)
assert os.stat("data").st_mode & 0o777 == 0o600
time.sleep(1000)
"""


def test_a_newer_call_fails_as_on_the_claimed_kernel() -> None:
    assert run(python(FALLS_BACK)).failure is None


@pytest.mark.parametrize(("number", "name"), [(452, "fchmodat2"), (999, "system call 999")])
def test_an_unknown_call_is_named_if_the_program_then_fails(number: int, name: str) -> None:
    script = f"time.sleep(1); ctypes.CDLL(None).syscall({number}, 0, 0, 0, 0); sys.exit(1)"
    with pytest.raises(UnsupportedFeatureError, match=f"after asking for {name},"):
        run(python(REFUSED + script))


def assertion(message: str, holds: bool) -> str:
    fields = {"hit": True, "must_hit": True, "assert_type": "always", "condition": holds}
    return json.dumps({"antithesis_assert": {**fields, "message": message}})


@pytest.mark.parametrize("file", ["$ANTITHESIS_OUTPUT_DIR/sdk.jsonl", f"${OUTPUT_VARIABLE}"])
@pytest.mark.parametrize(("between", "end"), [("\n", "\n"), ("\n", ""), ("\r", "\r"), ("\r\n", "")])
def test_assertions_are_read_however_their_lines_end(file: str, between: str, end: str) -> None:
    text = f"{assertion('first', True)}{between}{assertion('second', False)}{end}"
    script = f'{{ printf %s "$0"; sleep 1; printf %s "$1"; }} >> "{file}"'
    environment = {OUTPUT_VARIABLE: OUTPUT_FILE}
    done = run(
        Server(["sh", "-c", script, text[:-9], text[-9:]], environment=environment, ends=True)
    )
    assert done.log[0] == "assertion failed: 'second' does not hold"


@pytest.fixture
def certificate(tmp_path: Path) -> Path:
    """A certificate that is valid from today, in a folder that the target does not name."""
    require("openssl")
    command = "openssl req -x509 -newkey ed25519 -nodes -subj /CN=test -keyout key -out own.pem"
    subprocess.run(command.split(), cwd=tmp_path, check=True, capture_output=True)
    return tmp_path


def test_runs_begin_when_an_opened_certificate_is_valid(certificate: Path) -> None:
    verify = f"cd {certificate}; x=pem; openssl verify -CAfile own.$x own.$x"
    assert run(Server(["sh", "-c", verify], ends=True)).log[0] == "own.pem: OK"
    late = run(Server(["sh", "-c", f"sleep 1; {verify}"], ends=True))
    assert any("--set start_date=" in notice for notice in late.notices)
