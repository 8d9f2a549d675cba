"""A small system for each switch of versions 6 to 9, whose run shows the old behaviour.

`PYTHON cases.py SWITCH` records its trace, where PYTHON has release 0.6.0 to 0.9.0. Some cases
write their files into the current folder.
"""

import json
import os
import runpy
import struct
import subprocess
import sys
import tempfile
from pathlib import Path

import demi
from demi.core.events import Program, number
from demi.core.target import configure
from demi.engine.api import Run
from demi.engine.loading.applications import load_compose_file
from demi.faults import kinds
from demi.scheduler.execute import Recording, Subject, execute
from demi.scheduler.strategies.deviate import Deviate

HERE = Path(__file__).parent


def loop(kind, rounds):
    asking = demi.Server(f"python -S loops.py {kind} {rounds}", ends=True)
    return demi.processes("loop", {"echo": "python -S loops.py serve", "ask": asking})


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
    maker = runpy.run_path(str(HERE.parents[2] / "examples" / "make_image.py"))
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


def compiled(body, **others):
    """Return a node that runs some C after a second."""
    headers = "stdio", "time", "unistd", "sys/socket", "sys/stat", "sys/un", "pwd"
    source = "".join(f"#include <{name}.h>\n" for name in headers)
    source += f"int main(void) {{ struct timespec first, now; sleep(1); {body} }}"
    subprocess.run(["cc", "-xc", "-", "-o", "program"], input=source, text=True, check=True)
    server = demi.Server(
        str(Path("program").resolve()), ends=True, private_files=True, shows={"line": "(.+)"}
    )
    return demi.processes("compiled", {"a": server, **others})


def action():
    return demi.replicated(
        "action",
        {"a": "sh -c 'echo >data; exec sleep 1000'"},
        add="true",
        read="true",
        admin={"look": "sh -c 'test -e data && sleep 0.3'"},
        prefix=[demi.Wait(seconds=1), kinds.ADMIN.at("a", args={kinds.ACTION: "look"})],
        items=(0, 0),
    )


def send(data, first="pass"):
    """Return a client that sends some bytes to a server which never answers."""
    client = f"import socket; {first}\n"
    client += f"socket.create_connection(('a', 7000)).sendall(bytes.fromhex('{data.hex()}'))"
    server = "import socket, sys; kept = socket.create_server(('', 7000)); sys.stdin.read()"
    nodes = {"a": ["python", "-Sc", server], "b": demi.Server(["python", "-Sc", client], ends=True)}
    return demi.processes("send", nodes)


def kafka_request():
    schema = {"apiKey": 18, "type": "request", "name": "ApiVersionsRequest", "validVersions": "0"}
    write_jar = (
        "import zipfile; jar = zipfile.ZipFile('kafka-clients.jar.new', 'w'); "
        f"jar.writestr('common/message/a.json', bytes.fromhex('{json.dumps(schema).encode().hex()}')); "
        "jar.close(); import os; os.rename(jar.filename, 'kafka-clients.jar'); open('kafka-clients.jar')"
    )
    return send(struct.pack(">ihhih", 11, 18, 0, 1, 1) + b"c", write_jar)


def stop_on_full_disk():
    server = "sh -c 'sleep 1; echo data >log && sleep 100'"
    return demi.processes("stop", {"a": server}, prefix=[kinds.DISK_FULL.at("a")], items=(0, 0))


REBOOT = demi.power_loss("a"), demi.restart("a")
AMQP_NACK = b"AMQP\0\0\x09\x01" + struct.pack(">BHIHHQBB", 1, 1, 13, 60, 120, 7, 0b10, 0xCE)
CASES = {
    "exchanges_starve_timers": lambda: loop("between_nodes", 520),
    "shells_hide_packages": lambda: shell("sleep 1; true -m loops; echo *"),
    "loops_never_yield": lambda: loop("on_the_clock", 200_000),
    "tunes_only_packaged_runtimes": lambda: shell("cp /bin/echo java; sleep 1; ./java Main"),
    "actions_see_own_files": action,
    "shows_private_copies": lambda: shell(
        "mkdir /var/tmp/demi-legacy; cd /var/tmp/demi-legacy; /bin/pwd -P | grep -c outside",
        private_files=True,
    ),
    "syncs_whole_files": lambda: shell(
        "cat log; dd if=/dev/null of=log oflag=dsync status=none; echo kept >log; sleep 5", *REBOOT
    ),
    "tmpfs_lies_on_disk": lambda: shell(
        "cat /dev/shm/demi-legacy; echo kept >/dev/shm/demi-legacy; sync; sleep 5",
        *REBOOT,
        private_files=True,
    ),
    "spares_shared_volumes": lambda: shell(
        "cat /data/log; echo kept >/data/log; sleep 5",
        *REBOOT,
        image="tools",
        volumes={"/data": "volume:data"},
    ),
    "ignores_mount_points": read_only_mount,
    "ignores_stop_settings": lambda: shell(
        "sleep 5; sleep 9; echo went on", demi.terminate("a"), image="tools"
    ),
    "restarts_hide_panics": lambda: shell(
        "sleep 5; sleep 1; test -e done || (echo panic: x; echo >done; false) || exit 2",
        demi.skew("a", 1),
        restart="on-failure",
    ),
    "misreads_compose": lambda: compose(
        {"a": {"command": "sh -c 'sleep 1; echo is $$A; sleep 1'", "environment": {"A": "set"}}},
        servers={"a": {"ends": True, "shows": {"line": "(.+)"}, "environment": {"B": "too"}}},
    ),
    "kafka_in_chunks": kafka_request,
    "blames_stops_on_disk_faults": stop_on_full_disk,
    "misreads_amqp_flags": lambda: send(AMQP_NACK),
    "folder_names_user": lambda: shell("/bin/pwd -P | grep -c demi-[0-9]*/[r0-9][u0-9]n*/"),
    "memory_shares_device": lambda: shell("stat -c %d . /dev/shm | uniq | wc -l"),
    "loader_takes_time": lambda: shell("date +%N"),
    "libc_asks_nscd": lambda: compiled(
        'struct sockaddr_un cache = {AF_UNIX, "/var/run/nscd/socket"}; mkdir("/var/run/nscd", 0700);'
        "int silent = socket(AF_UNIX, SOCK_STREAM, 0); bind(silent, (void *)&cache, sizeof cache);"
        "listen(silent, 9); getpwuid(0);"
    ),
    "lone_spins_delay_others": lambda: compiled(
        "clock_gettime(1, &first); do clock_gettime(1, &now); while (now.tv_sec < first.tv_sec + 3);",
        b=demi.Server("sh -c 'sleep 2; date +%S'", ends=True, shows={"line": "(.+)"}),
    ),
    "buries_fatal_lines": lambda: shell("echo stepping down; seq 1000 1200", fatal="stepping"),
    "ignores_volume_options": volume_in_memory,
    "volatile_without_script": redis_beside_a_program,
    "overlooks_class_paths": class_path,
    "crude_disk_points": vector_write_on_full_disk,
    "hides_ignored_signals": lambda: shell(
        "trap '' HUP; for _ in 1 2 3 4 5; do sleep 1; done", demi.send_signal("a", "HUP")
    ),
    "hides_crash_loops": crash_loop,
    "overlooks_script_imports": script_with_import,
}


def record(builder):
    """Return the run of the default schedule."""
    target = (
        load_compose_file(Path(builder).resolve())[0]
        if isinstance(builder, str)
        else builder.target
    )
    with Subject(target, configure(target)) as subject:
        recording = Recording(subject, False)
        profile = target.profile(subject.config)
        program, steps = Program(number(profile.prefix)), 20 if profile.steady_clients else 3000
        outcome = execute(
            subject, Deviate(0, 1), 1, program=program, steps=steps, observer=recording
        )
        return Run(recording.trace(outcome, 1, "deviate"), target)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder:
        os.chdir(folder)
        for switch in sys.argv[1:]:
            record(CASES[switch]()).save(HERE / f"{switch}.jsonl.gz")
