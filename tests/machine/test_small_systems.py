"""Small systems whose default schedule shows one property of the simulated machine."""

import json
import runpy
import struct
from pathlib import Path

import pytest

import demi
from demi.core.service_lines import FAILING, IGNORED_SIGNAL
from demi.engine.loading.applications import load_compose_file
from demi.faults import kinds
from tests.machine.default_run import record_default_run

pytestmark = [pytest.mark.slow, pytest.mark.needs("ptrace")]
HERE = Path(__file__).parent


def shell(script, *faults, **fields):
    """Return nodes that run a script whenever they start. Their last line is part of their state."""
    if "image" in fields:
        fields["images"] = [write_image()]
    server = demi.Server(
        ["sh", "-c", f"sleep 1; {script}; sleep 100"], ends=True, shows={"line": "(.+)"}, **fields
    )
    prefix = [item for fault in faults for item in (demi.Wait(seconds=3), fault)]
    return demi.processes("shell", {"a": server}, prefix=prefix, items=(0, 0))


def write_image():
    maker = runpy.run_path(str(HERE.parents[1] / "examples" / "make_image.py"))
    layer = maker["pack"](maker["files_of"]("sh", "cat", "sleep"))
    Path("images.tar").write_bytes(maker["pack"](maker["archive_of"]("tools", [layer])))
    return str(Path("images.tar").resolve())


def compose(services, volumes=None, **ours):
    sections = {"services": services, "x-demi": ours} | ({"volumes": volumes} if volumes else {})
    Path("compose.yaml").write_text(json.dumps(sections))
    return "compose.yaml"


def crash_loop():
    failing = demi.Server("sh -c 'echo up; exit 1'", restart="always", shows={"line": "(.+)"})
    servers = {"a": "sleep 1000", "b": failing}
    return demi.replicated("loop", servers, add="true", read="true", endpoints=["a"])


def redis_beside_a_program():
    asking = demi.Server("redis-cli config get appendonly", ends=True)
    servers, end = (
        {"db": demi.server("redis"), "a": asking},
        [demi.Wait(seconds=1), demi.crash("db")],
    )
    return demi.processes("redis", servers, prefix=end, items=(0, 0))


def vector_write_on_full_disk():
    code = "import os; print(os.writev(os.open('log', 65), [bytes(5000)]))"
    point = kinds.DISK_POINT.at("a", args={"call": "write log", "effect": "ENOSPC"})
    return shell(f'sleep 3; sleep 1; python -Sc "{code}" 2>/dev/null', point)


def class_path():
    code = "import os, time; time.sleep(1); print(len(os.listdir())); time.sleep(1)"
    words = ["python", "-Sc", code, "-cp", "./none:./loops.py"]
    return demi.processes("path", {"a": demi.Server(words, ends=True, shows={"line": "(.+)"})})


def script_with_import():
    code = "import os, time; time.sleep(1); print(len(os.listdir())); time.sleep(1)"
    words = ["python", "-Sc", code, "importing.js"]
    return demi.processes("script", {"a": demi.Server(words, ends=True, shows={"line": "(.+)"})})


def read_only_mount():
    service = {"image": "tools", "command": "sh -c 'sleep 1; echo >/data/x && echo wrote; sleep 1'"}
    shown = {"a": {"ends": True, "shows": {"line": "(.+)"}}}
    return compose(
        {"a": {**service, "volumes": ["data:/data:ro"]}}, images=[write_image()], servers=shown
    )


def volume_in_memory():
    script = "sleep 1; test -e /data/x && echo kept && exit; echo >/data/x; exit 1"
    service = {
        "image": "tools",
        "command": ["sh", "-c", script],
        "volumes": ["data:/data"],
        "restart": "on-failure",
    }
    volumes = {"data": {"driver_opts": {"type": "tmpfs", "device": "tmpfs"}}}
    shown = {"a": {"ends": True, "shows": {"line": "(.+)"}}}
    return compose({"a": service}, volumes, images=[write_image()], servers=shown)


def send(data, first="pass"):
    """Return a client that sends some bytes to a server which never answers."""
    client = f"import socket; {first}\n"
    client += f"socket.create_connection(('a', 7000)).sendall(bytes.fromhex('{data.hex()}'))"
    server = "import socket, sys; kept = socket.create_server(('', 7000)); sys.stdin.read()"
    nodes = {"a": ["python", "-Sc", server], "b": demi.Server(["python", "-Sc", client], ends=True)}
    return demi.processes("send", nodes)


def stop_on_full_disk():
    server = "sh -c 'sleep 1; echo data >log && sleep 100'"
    return demi.processes("stop", {"a": server}, prefix=[kinds.DISK_FULL.at("a")], items=(0, 0))


REBOOT = demi.power_loss("a"), demi.restart("a")
AMQP_NACK = b"AMQP\0\0\x09\x01" + struct.pack(">BHIHHQBB", 1, 1, 13, 60, 120, 7, 0b10, 0xCE)
CASES = {
    "a package inside sh -c is copied": (
        lambda: shell("sleep 1; true -m loops; echo *"),
        "loops.py",
    ),
    "a class path is copied": (class_path, "1"),
    "the imports of a script are copied": (script_with_import, "2"),
    "every JVM gets options": (
        lambda: shell("cp /bin/echo java; sleep 1; ./java Main"),
        "-XX:TieredStopAtLevel=1 -XX:-UsePerfData -XX:-UseDynamicNumberOfCompilerThreads Main",
    ),
    "a private copy keeps its path": (
        lambda: shell(
            "mkdir /var/tmp/demi-own; cd /var/tmp/demi-own; /bin/pwd -P", private_files=True
        ),
        "/var/tmp/demi-own",
    ),
    "a read-only mount cannot be written": (
        read_only_mount,
        "sh: 1: cannot create /data/x: Read-only file system",
    ),
    "the shell of a container ignores SIGTERM": (
        lambda: shell("sleep 5; sleep 9; echo went on", demi.terminate("a"), image="tools"),
        "went on",
    ),
    "Compose merges the variables of a service": (
        lambda: compose(
            {
                "a": {
                    "command": "sh -c 'sleep 1; echo is $$A; sleep 1'",
                    "environment": {"A": "set"},
                }
            },
            servers={"a": {"ends": True, "environment": {"B": "too"}}},
        ),
        "is set",
    ),
    "a fault point cuts a writev": (
        vector_write_on_full_disk,
        "fault point reached: a gets ENOSPC from `write log`, after 4096 bytes",
    ),
    "an ignored signal is noted": (
        lambda: shell(
            "trap '' HUP; for _ in 1 2 3 4 5; do sleep 1; done", demi.send_signal("a", "HUP")
        ),
        IGNORED_SIGNAL,
    ),
    "a server that keeps failing is noted": (crash_loop, FAILING),
}
LOSSES = {
    "a write beside a descriptor with O_DSYNC": lambda: shell(
        "cat log; dd if=/dev/null of=log oflag=dsync status=none; echo kept >log; sleep 5", *REBOOT
    ),
    "a synced file in memory": lambda: shell(
        "cat /dev/shm/demi-own; echo kept >/dev/shm/demi-own; sync; sleep 5",
        *REBOOT,
        private_files=True,
    ),
    "a write to a shared volume": lambda: shell(
        "cat /data/log; echo kept >/data/log; sleep 5",
        *REBOOT,
        image="tools",
        volumes={"/data": "volume:data"},
    ),
}


@pytest.fixture(autouse=True)
def in_empty_folder(monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))


def record(builder):
    is_compose = isinstance(builder, str)
    return record_default_run(
        load_compose_file(Path(builder).resolve())[0] if is_compose else builder.target
    )


def list_lines(builder):
    return [line for entry in record(builder) for line in entry.log]


@pytest.mark.parametrize("name", CASES)
def test_what_a_system_prints(name):
    build, line = CASES[name]
    assert line in list_lines(build())


@pytest.mark.parametrize("name", LOSSES)
def test_what_a_power_loss_destroys(name):
    lines = list_lines(LOSSES[name]())
    assert sum("No such file" in line for line in lines) == 2 and "kept" not in lines


def test_a_volume_in_memory_is_empty_after_a_restart():
    lines = list_lines(volume_in_memory())
    assert lines.count("the program of a ended: exit 1") > 1 and "kept" not in lines


@pytest.mark.needs("redis")
def test_a_ready_made_redis_keeps_its_data_without_a_script():
    assert "yes" in list_lines(redis_beside_a_program())


def test_a_restart_hides_no_panic():
    script = "sleep 5; sleep 1; test -e done || (echo panic: x; echo >done; false) || exit 2"
    trace = record(shell(script, demi.skew("a", 1), restart="on-failure"))
    assert "panic: x" in trace.violation.detail.text


def test_a_failure_quotes_its_fatal_line():
    trace = record(shell("echo stepping down; seq 1000 1200", fatal="stepping"))
    assert "stepping down" in trace.violation.detail.text


def test_a_server_may_stop_when_its_disk_is_full():
    trace = record(stop_on_full_disk())
    assert trace.violation is None and "the program of a ended: exit 1" in trace.entries[-1].log


def test_a_rejection_of_amqp_shows_its_flags():
    (nack,) = [entry for entry in record(send(AMQP_NACK)) if entry.name.label == "basic.nack"]
    assert (nack.msg["several"], nack.msg["requeue"]) == (False, True)
