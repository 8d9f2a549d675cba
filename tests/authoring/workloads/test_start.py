"""A cluster that is started for the first time says what keeps it from working."""

import subprocess
import sys

import pytest

import demi
from demi.core.phase import current_phase
from demi.interpose.processes.world import ProcessWorld

pytestmark = [pytest.mark.needs("ptrace"), pytest.mark.slow]

MISTYPED = """
import socket, threading, time
threading.Thread(target=lambda: socket.create_servr(("", 7000))).start()
while True:
    time.sleep(0.05)
"""
TARGET = """
import socket, demi
def add(host, value):
    socket.create_connection((host, 7000)).close()
def read(host):
    return []
servers = dict.fromkeys(["n1", "n2"], "python3 -S server.py")
target = demi.replicated("never_ready", servers, add=add, read=read, startup=2)
"""


def test_the_limit_on_the_start_holds_and_the_error_quotes_the_servers(tmp_path, monkeypatch):
    (tmp_path / "server.py").write_text(MISTYPED)
    (tmp_path / "never_ready.py").write_text(TARGET)
    phases = []
    monkeypatch.setattr("demi.authoring.readiness.set_phase", phases.append)
    with pytest.raises(demi.TargetError) as raised:
        demi.fuzz(tmp_path / "never_ready.py", seed=1, runs=1, workers=1)
    assert "n1, n2: " in raised.value.what and "create_servr'" in raised.value.what
    assert any("add never succeeded on n1" in phase for phase in phases)
    assert len(phases) < 500 and not current_phase()
    assert phases.count("") == 3  # It has failed in a trial run, a relay's pilot and the first run.


def test_a_search_whose_steps_end_before_the_start_says_what_is_missing(tmp_path):
    (tmp_path / "server.py").write_text(MISTYPED)
    (tmp_path / "slow.py").write_text(TARGET.replace("startup=2", "startup=600, steps=30"))
    gap = demi.fuzz(tmp_path / "slow.py", seed=1, runs=1, workers=1).activity.inconclusive
    assert "add never succeeded on n1" in gap.why and "create_servr'" in gap.why and gap.steps > 30


IN_C = """
#include <stdio.h>
#include <unistd.h>
int main(void) { printf("leader %d\\n", isatty(1)); return getchar(); }
"""


@pytest.mark.parametrize("language", ["python", pytest.param("c", marks=pytest.mark.needs("cc"))])
def test_a_line_is_seen_when_it_is_printed(language, tmp_path):
    command = [
        sys.executable,
        "-S",
        "-c",
        "import os; print('leader', int(os.isatty(1))); os.read(0, 1)",
    ]
    if language == "c":
        command = [str(tmp_path / "server")]
        subprocess.run(["gcc", "-xc", "-o", *command, "-"], input=IN_C, text=True, check=True)
    world = ProcessWorld({"n1": demi.Server(command, shows={"role": "leader"})})
    try:
        assert world.reset(0).log == ("leader 0",)
    finally:
        world.close()


POLLS_CLOCK = """
#include <time.h>
#include <unistd.h>
int main(void) {
    for (time_t last = time(0);;)
        if (time(0) > last + 1) { last = time(0); write(1, "tick\\n", 5); }
}
"""


@pytest.mark.needs("cc")
def test_a_server_that_polls_the_clock_starts(tmp_path, monkeypatch):
    for module in ("programs.launch", "syscalls.stops"):
        monkeypatch.setattr(f"demi.interpose.processes.{module}.BUSY_SECONDS", 1)
    server = str(tmp_path / "server")
    subprocess.run(["gcc", "-xc", "-o", server, "-"], input=POLLS_CLOCK, text=True, check=True)
    world = ProcessWorld({"n1": demi.Server([server])})
    try:
        assert world.reset(0).failure is None and world.alive(0)
    finally:
        world.close()


STAMPING = """
import os, time, demi
for name in os.listdir({extras!r}):
    __import__(name)
def add(value):
    end = time.monotonic() + 0.0001
    while time.monotonic() < end:
        pass
def read():
    return []
server = ["python3", "-S", "-c", "import time\\nwhile 1: time.sleep(0.3); print(time.time_ns())"]
target = demi.replicated("stamps", dict(n1=server), add=add, read=read, fresh_reads=True, faults=[])
"""


def test_what_the_client_imports_does_not_move_the_clock_of_the_servers(tmp_path):
    extras = tmp_path / "extras"
    extras.mkdir()
    (tmp_path / "stamps.py").write_text(STAMPING.format(extras=str(extras)))
    logs = []
    for module in "time", "xml.dom.minidom":
        (extras / module).touch()
        (found,) = demi.fuzz(tmp_path / "stamps.py", seed=1, runs=1, minimize=False).violations
        logs.append([entry.log for entry in found.run.trace if entry.name.node == "n1"])
    assert logs[0] == logs[1] and all(logs[0]) and logs[0]


STANDBY = """
import dataclasses, demi
standby = dataclasses.replace(demi.server("postgres"), files={"data/standby.signal": ""})
servers, values = {"db1": "sleep 1000", "db2": standby}, []
target = demi.replicated(
    "standby", servers, add=lambda value: values.append(value), read=lambda: values, faults=[], startup=8
)
"""


@pytest.mark.needs("postgres")
def test_a_standby_is_ready_once_it_serves_reads_and_is_named_if_it_never_does(tmp_path):
    (tmp_path / "hot.py").write_text(STANDBY)
    assert demi.fuzz(tmp_path / "hot.py", seed=1, runs=1, workers=1).runs == 1
    (tmp_path / "cold.py").write_text(
        STANDBY.replace('"postgres"', '"postgres", "--hot_standby=off"')
    )
    with pytest.raises(demi.TargetError, match="seconds: db2 has printed no line"):
        demi.fuzz(tmp_path / "cold.py", seed=1, runs=1, workers=1)
