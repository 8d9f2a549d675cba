"""A program in an image sees that image, its own changes, and nothing of the host."""

import errno
import os
import socket
from pathlib import Path

import pytest

import demi
from demi.confinement import landlock
from demi.core.branching import SharedStart
from demi.faults import kinds
from demi.interpose.processes.checkpoints.branching import BranchingWorld
from demi.interpose.processes.world import ProcessWorld
from demi.linux.calls import CALLS, NUMBERS
from demi.linux.constants import AT_FDCWD
from demi.linux.traits import Trait

pytestmark = [pytest.mark.needs("ptrace", "cc"), pytest.mark.slow]


class Shells:
    """Two containers that run the lines which they are told."""

    def __init__(self, folder, **fields):
        servers = dict.fromkeys("ab", demi.Server(image="tools", **fields))
        self.world = BranchingWorld(ProcessWorld(servers, inputs={"do": str}, beside=folder))
        self.world.shared_start = SharedStart(0, 10_000)
        self.start = self.world.reset(0).log

    def take(self, *externals):
        return [self.world.take(self.world.offer([one])[0]) for one in externals][-1]

    def do(self, line, node="a"):
        return " ".join(self.take(demi.input(node, "do", line)).log)


@pytest.fixture
def start(save, tmp_path):
    made = []
    yield lambda **fields: made.append(Shells(tmp_path, **fields)) or made[-1]
    for shells in made:
        shells.world.close()


def test_an_entrypoint_changes_its_user_and_logs_as_in_a_container(save, start):
    script = b"""#!/bin/sh -e
if [ $(id -u) = 0 ]; then chown -R app /data; exec chroot --skip-chdir --userspec=70:71 / "$0" "$@"; fi
echo $0 $EDITION $(id -u) $(stat -c %u:%g /data) $(pwd -P) >/proc/1/fd/1
echo linked >/var/log/out; echo piped | cat /dev/fd/0 >/dev/stderr; exec "$@"
"""
    files = {"entry": script, "var/log/out": "/dev/stdout"}
    save(files, Entrypoint=["/entry"], Env=["EDITION=7"], WorkingDir="/work", Volumes={"/data": {}})
    shells = start()
    assert shells.start[:3] == ("/entry 7 70 70:71 /work", "linked", "piped")
    assert shells.do(f"call {NUMBERS['setuid']} 0") == str(errno.EPERM)
    assert start(user="app", entrypoint="sh").do("echo $HOME $(id -G)") == "/home/app 71 9"


def call_on(name, path):
    """Return the command that makes a call with a path for each that it takes, and harmless other values."""
    words = ["0"] * 6
    if name in ("execveat", "chroot"):
        words[:2] = (str(AT_FDCWD), path) if name == "execveat" else (path, "0")
    for one in CALLS[name].paths:
        words[one.argument] = path
        if one.folder is not None:
            words[one.folder] = str(AT_FDCWD)
        if name.startswith("readlink"):
            words[one.argument + 1 : one.argument + 3] = "@", "99"
    others = {"symlink": {0: "x"}, "inotify": {0: "watch", 2: "2"}, "xattr": {1: "user.x"}}
    for part, values in others.items():
        for position, word in values.items() if part in name else ():
            words[position] = word
    return f"call {NUMBERS[name]} {' '.join(words)}"


WITH_PATHS = [
    name
    for name in NUMBERS
    if any(one.argument is not None for one in CALLS[name].paths)
    and Trait.ABSENT not in CALLS[name].traits
] + ["execveat"]


@pytest.mark.parametrize(
    "prefix",
    [
        "",
        "../../../../../../../../../..",
        "/link",
        "/proc/self/root",
        "/dev/fd/7/../../../../../../../../..",
    ],
)
def test_no_call_finds_a_file_of_the_host(save, start, tmp_path, monkeypatch, prefix):
    monkeypatch.setattr(landlock, "abi_version", lambda: 0)  # It would hide a missed translation.
    (scratch := tmp_path / "scratch").write_text("mine")
    before = scratch.stat()
    save({"link": "/", **{f"own/{name}": b"text" for name in WITH_PATHS}})
    shells = start()
    shells.do("exec 7</tmp")
    for name in WITH_PATHS:
        assert shells.do(call_on(name, f"{prefix}{scratch}")) == str(errno.ENOENT), name
        assert shells.do(call_on(name, f"{prefix}/own/{name}")) != str(errno.ENOENT), name
    assert shells.do(call_on("chroot", f"{prefix}{tmp_path}")) == str(errno.EPERM)
    assert scratch.stat() == before


@pytest.mark.parametrize(
    "words",
    [
        *(f"{name} PATH PATH" for name in ("uselib", "pivot_root", "mount", "umount2", "swapoff")),
        *(f"{name} PATH" for name in ("acct", "swapon")),
        *(f"{name} {AT_FDCWD} PATH" for name in ("open_tree", "fspick", "mount_setattr")),
        f"move_mount {AT_FDCWD} PATH {AT_FDCWD} PATH",
        f"fanotify_mark -1 0 0 {AT_FDCWD} PATH",
        "fsconfig -1 3 key PATH",
    ],
)
def test_a_call_that_administers_the_machine_ends_the_run(start, tmp_path, words):
    name, arguments = words.replace("PATH", str(tmp_path / "absent")).split(" ", 1)
    if name not in NUMBERS:
        pytest.skip("this processor lacks the call")
    with pytest.raises(demi.TargetError, match=name):
        start().do(f"call {NUMBERS[name]} {arguments}")


def test_optional_calls_and_unix_sockets_find_no_file_of_the_host(start, tmp_path, monkeypatch):
    monkeypatch.setattr(landlock, "abi_version", lambda: 0)
    monkeypatch.chdir(tmp_path)
    shells, scratch = start(), f"{tmp_path}/s"
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as own:
        own.bind("s")
        for name in (name for name in NUMBERS if Trait.ABSENT in CALLS[name].traits):
            assert shells.do(f"call {NUMBERS[name]} {AT_FDCWD} {scratch}") == str(errno.ENOSYS), (
                name
            )
        for name, words in {"bind": "", "connect": "", "sendto": "text 4 0"}.items():
            line = f"call {NUMBERS[name]} socket {words} unix:{scratch} 110"
            assert shells.do(line) == str(errno.ENOENT), name
        assert shells.do(f"call {NUMBERS['bind']} socket unix:/tmp/s 110") == "0"


def test_neither_an_interpreter_nor_a_path_of_the_host_shows(save, start, tmp_path):
    (tmp_path / "shell").symlink_to("/bin/sh")
    save({"script": f"#!{tmp_path}/shell\necho ran".encode()})
    shells = start()
    assert "not found" in shells.do("/script")
    links = "mkdir /new; cd /new; readlink /proc/self/exe /proc/self/cwd /proc/1/root"
    assert shells.do(links) == "/bin/readlink /new /"
    seen = shells.do("cat /proc/self/maps /proc/1/mountinfo; ls -l /proc/self/fd/ 5</etc/hosts")
    assert "/bin/cat" in seen and str(tmp_path) not in seen and "demi-" not in seen


def test_changes_reach_neither_the_image_nor_the_host_nor_another_node(
    save, start, tmp_path, cache
):
    (tmp_path / "conf").mkdir()
    (tmp_path / "conf" / "given").write_text("given\n")
    save({"app/a": b"old\n", "app/in/b": b"b\n", "conf/hidden": b""})
    shells = start(volumes={"/conf": "conf", "/shared": "volume:one"}, files={"peer": "{b}\n"})
    before = {path: path.lstat()[:7] for path in cache.glob("*/root/**/*")}
    assert not shells.do(
        "exec 7</app/a; chmod 400 /dev/fd/7; echo new >/dev/fd/7; mv /app/in /moved; rm -r /etc/group;"
        " echo x >/conf/given; echo both >/shared/s; chmod 700 /"
    )
    assert shells.do("cat /app/a /moved/b; ls /app; stat -c %a /app/a") == "new b a 400"
    assert shells.do("cat /app/a /conf/* /shared/s /peer", "b") == "old given both 10.0.0.2"
    assert {path: path.lstat()[:7] for path in cache.glob("*/root/**/*")} == before
    assert (tmp_path / "conf" / "given").read_text() == "given\n"


def test_the_faults_of_a_disk_hit_what_a_container_has_written(save, start, tmp_path):
    save({"data/old": b"old\n"})
    shells = start(files={"/data/given": "given\n"})
    shells.do("cd /data; echo kept >kept; sync kept; echo lost >lost; echo lost >>old")
    shells.do(
        "mkdir /fixed; : >/fixed/file; chmod 0 /fixed/file; sync /fixed/file; chmod 500 /fixed"
    )
    shells.take(demi.power_loss("a"), demi.restart("a"))
    assert shells.do("cat /data/*") == "given kept old"
    shells.world.copy_files_of("a", tmp_path / "copy")
    assert Path(tmp_path, "copy/_root/data/kept").read_text() == "kept\n"
    shells.take(kinds.ERASE_DISK.at("a"), demi.restart("a"))
    assert shells.do("cat /data/*; echo x >/data/new") == "given old"
    shells.take(kinds.DISK_FULL.at("a"))
    assert "No space left" in shells.do("cat /data/old | cat >/data/more")
    assert shells.take(demi.damage_file("a", "remove")).log == ("the file /data/new is removed",)


def test_a_checkpoint_and_another_cache_change_nothing(start, monkeypatch, tmp_path):
    def run(shells):
        shells.world.reset(0)
        shells.do("mkdir /new; cd /new; cat /bin/ls >ls; chmod +x ls; exec 7>log")
        shells.world.mark_branch_point()
        return shells.do(
            "echo x >&7; ./ls -lai . /etc /bin; cat /proc/self/maps; rm -r /new/* /etc/group"
        )

    shells = start()
    first = run(shells)
    # How often the world has restored or started by itself so far depends on the machine's speed.
    restores, starts = shells.world.restores, shells.world.cold_starts
    assert "group" in first and run(shells) == first
    assert shells.world.restores > restores and shells.world.cold_starts == starts
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "a much longer name"))
    mask = os.umask(0o077)
    try:
        assert run(start()) == first
    finally:
        os.umask(mask)


def test_a_process_is_named_after_the_link_that_has_started_it(save, start):
    save({"bin/server": "cat"})
    assert start().do("server /proc/self/comm; kill -0 1") == "server"


def test_a_source_line_is_that_of_the_project_only_if_the_files_are_equal(save, start, tmp_path):
    save({"app/same.py": b"built", "app/edited.py": b"built"})
    (tmp_path / "same.py").write_text("built")
    (tmp_path / "edited.py").write_text("later")
    world = start().world.unwrap()
    found = [world._source_in_image(0, f"/app/{name}.py") for name in ("same", "edited")]
    assert found == [str(tmp_path / "same.py"), "image:/app/edited.py"]


def test_volumes_lie_on_another_device_than_the_image(start):
    shells = start(volumes={"/own": "", "/shared": "volume:one"})
    shells.do(": >/own/file; : >/owner")
    devices = shells.do(
        "stat -c %d / /owner /own /own/file /shared; stat -c %d - </own/file"
    ).split()
    assert devices == [devices[0]] * 2 + [devices[2]] * 4 and devices[0] != devices[2]


def test_a_shared_volume_is_erased_only_with_all_disks(start):
    shells = start(volumes={"/shared": "volume:one"})
    shells.do(": >/shared/file")
    shells.take(kinds.ERASE_DISK.at("a"), demi.restart("a"))
    assert shells.do("ls /shared") == shells.do("ls /shared", "b") == "file"
    shells.take(kinds.ERASE_DISK.at("a"), kinds.ERASE_DISK.at("b"), demi.restart("a"))
    assert shells.do("ls /shared") == ""


def test_mounts_refuse_what_they_do_under_docker(start, tmp_path):
    (tmp_path / "conf").write_text("text")
    shells = start(volumes={"/ro": "", "/data": "", "/tmp/conf": "conf"}, read_only=["/ro"])
    shells.do("echo >/tmp/x")
    rename = f"call {NUMBERS['renameat']} 0 /tmp/x 0"
    assert shells.do(f"call {NUMBERS['mkdirat']} 0 /ro/x 0") == str(errno.EROFS)
    assert shells.do(f"{rename} /data/x") == str(errno.EXDEV)
    assert shells.do(f"{rename} /tmp/conf") == str(errno.EBUSY)
    assert shells.do("mkdir -p /ro; test -w /ro || mv /tmp/x /data; ls /data") == "x"
    shells = start(read_only=["/"], tmpfs=["/tmp"])
    assert shells.do("mkdir /new 2>/dev/null || mkdir /tmp/new; ls /tmp") == "new"


def test_a_power_loss_takes_only_what_its_node_has_written_to_a_shared_volume(start):
    shells = start(volumes={"/data": "volume:data"})
    shells.do("exec 3>/data/sidecar; echo one >&3", "b")
    shells.do("echo kept >/data/log; sync /data/log; echo lost >>/data/log")
    shells.take(demi.power_loss("a"), demi.restart("a"))
    shells.do("echo two >&3", "b")
    assert shells.do("cat /data/log /data/sidecar") == "kept one two"
