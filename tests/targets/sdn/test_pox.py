"""The way in which demi runs POX, tried on a stand-in with its layout, since no package index has POX."""

from __future__ import annotations

import json
import signal
import subprocess
import sys

import pytest

from demi.core.target import configure
from demi.fuzzer.plan import FuzzPlan
from demi.fuzzer.run import one_run
from demi.scheduler.execute import Subject
from demi.targets.sdn import TARGET

pytestmark = pytest.mark.slow

BOOT = """
import logging, select, socket, struct
from importlib import import_module
from pox.core import core

def send(peer, kind, body=b""):
    peer.send(struct.pack("!BBHI", 1, kind, 8 + len(body), 0) + body)

def boot(argv):
    assert not core.handlers, "an earlier run has left its components"
    for name in argv:
        import_module(name).launch()
    server, unread = socket.create_server(("", 6633)), {}
    while core.running:
        for peer in select.select([server, *unread], [], [])[0]:
            if peer is server:
                peer = server.accept()[0]
                unread[peer] = b""
                send(peer, 0)
                send(peer, 5)
                continue
            unread[peer] += peer.recv(65536)
            while unread[peer]:
                size = int.from_bytes(unread[peer][2:4], "big")
                message, unread[peer] = unread[peer][:size], unread[peer][size:]
                for handler in {6: core.connected, 10: core.handlers}.get(message[1], ()):
                    try:
                        handler(peer, message)
                    except Exception:
                        logging.getLogger("core").exception("a handler has failed")
"""
CORE = """
import struct
from types import SimpleNamespace

dpids = {}

def listen(name, handler):
    def connected(peer, message):
        dpids[peer] = int.from_bytes(message[8:16])
        handler(SimpleNamespace(connection=peer, dpid=dpids[peer]))

    def packet_in(peer, message):
        port = struct.unpack_from("!H", message, 14)[0]
        handler(SimpleNamespace(connection=peer, dpid=dpids[peer], port=port, data=message[18:]))

    core.connected.append(connected) if name == "ConnectionUp" else core.handlers.append(packet_in)

openflow = SimpleNamespace(addListenerByName=listen)
core = SimpleNamespace(running=True, connected=[], handlers=[], openflow=openflow, components={})
core.register = core.components.__setitem__
"""
LEARNING = """
import struct
from pox.boot import send
from pox.core import core

ports = {}

def packet_in(peer, message):
    buffer, _, port = struct.unpack_from("!IHH", message, 8)
    frame = message[18:]
    ports[peer, frame[6:12]] = port
    HABIT
    out = ports.get((peer, frame[:6]), 0xFFFB)
    action = struct.pack("!HHHH", 0, 8, out, 0)
    if out not in (0xFFFB, port):  # An entry for this destination, which expires after ten idle seconds.
        match = struct.pack("!I8x6s22x", 0x3FFFFF & ~8, frame[:6])
        send(peer, 14, match + struct.pack("!QHHHHIHH", 0, 0, 10, 0, 1, 2**32 - 1, 0xFFFF, 0) + action)
    send(peer, 13, struct.pack("!IHH", buffer, port, 8) + action + frame)

def launch():
    core.handlers.append(packet_in)
"""


def write_checkout(folder):
    files = dict.fromkeys(
        ["__init__", "lib/__init__", "lib/addresses", "lib/packet", "lib/util"], ""
    )
    for name, text in {**files, "boot": BOOT, "core": CORE}.items():
        path = folder / f"checkout/pox/{name}.py"
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
    (folder / "checkout/pox.py").touch()


@pytest.fixture
def fuzz(tmp_path):
    write_checkout(tmp_path)

    def run(habit, *options):
        (tmp_path / "mine.py").write_text(LEARNING.replace("HABIT", habit))
        command = [
            sys.executable,
            "-m",
            "demi",
            "--json",
            "fuzz",
            "sdn",
            "--app",
            "checkout/pox.py",
        ]
        command += ["--options", "mine", "--seed", "1", "-j", "1", "-n", "10", "--no-minimize"]
        command += ["--topology", "line:2", "--count", "6", *options]
        done = subprocess.run(
            command, cwd=tmp_path, capture_output=True, text=True, timeout=600, check=False
        )
        print(done.stdout, done.stderr)
        return done.returncode, done.stdout

    return run


def test_packets_arrive_and_a_stream_keeps_a_stale_entry_from_expiring(fuzz):
    code, output = fuzz("pass", "--inputs", "ping connect", "--count", "2")
    summary = json.loads(output.splitlines()[-1])
    assert code == 0 and summary["runs"] == 10 and summary["activity"]["packets"]["delivered"] >= 10
    code, output = fuzz("pass", "--inputs", "stream migrate", "--count", "2")
    found = next(json.loads(line) for line in output.splitlines() if '"type":"violation"' in line)
    # The entry has outlived its idle timeout without the help of a final ping.
    assert code == 1 and (found["fingerprint"], found["externals"]) == ("BlackHole/dead port", 2)


def test_an_exception_that_pox_logs_is_reported_and_does_not_hide_the_black_hole(fuzz):
    code, output = fuzz(
        "if frame[23] == 17: raise KeyError(1)", "--inputs", "stream:2 send migrate"
    )
    assert code == 1 and output.index("crash/KeyError") < output.index("BlackHole/dead port")
    assert json.loads(output.splitlines()[-1])["violations"] == 2


def test_a_run_works_after_ctrl_c_has_ended_one_during_an_import(fuzz, tmp_path, monkeypatch):
    # The minimizer verifies its result in the same world after Ctrl-C, and at the end of its time.
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "at_import", lambda: None, raising=False)
    source = "import sys\nsys.at_import()\n" + LEARNING.replace("HABIT", "pass")
    (tmp_path / "mine.py").write_text(source)
    settings = {"app": "checkout/pox.py", "options": "mine", "inputs": "ping", "count": 2}
    with Subject(TARGET, configure(TARGET, "", settings)) as subject:
        plan = FuzzPlan(TARGET.profile(subject.config), "random", seed=1)
        steps = one_run(subject, plan, 0).steps
        with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
            patch.setattr(sys, "at_import", lambda: signal.raise_signal(signal.SIGINT))
            one_run(subject, plan, 0)
        assert one_run(subject, plan, 0).steps == steps
