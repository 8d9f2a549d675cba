"""Each node has one disk of its own, and its syncs can take time."""

import os
import sys
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

import demi
from demi.confinement import shadow
from demi.core import opened_files
from demi.core.events import Kind
from demi.faults import kinds
from demi.interpose.processes.kernel.proc_links import spell_plainly
from demi.interpose.processes.syscalls.file_status import with_real_ids
from demi.interpose.processes.syscalls.proc import translate
from demi.interpose.processes.world import ProcessWorld
from demi.linux.calls import NUMBERS
from demi.linux.traits import Access
from demi.machine.synced import SYNC_WAITS

pytestmark = [pytest.mark.needs("ptrace"), pytest.mark.slow]

# It calls the C library for what conda's builds of Python lack.
PROGRAM = """
import _signal, _thread, ctypes, os, sys
libc, long = ctypes.CDLL(None, use_errno=True), ctypes.c_long
RWF_DSYNC, RWF_APPEND = 2, 16
def pwritev2(file, data, offset, how):
    vector = (ctypes.c_char_p * 2)(data, len(data))
    if libc.pwritev2(file, vector, 1, long(offset), how) < 0: raise OSError(ctypes.get_errno(), "")
def copy_byte(source, file, offset):
    assert libc.copy_file_range(source, None, file, ctypes.byref(long(offset)), long(1), 0) == 1
def write(name, text, sync=False, flags=os.O_APPEND, how=0):
    file = os.open(name, os.O_CREAT | os.O_WRONLY | flags)
    pwritev2(file, text.encode(), -1, how)
    if sync: os.fsync(file)
    os.close(file)
def sync(name):
    os.fsync(os.open(name, os.O_RDONLY))
def read(name):
    return open(name).read() if os.path.exists(name) else None
for line in sys.stdin:
    try: print(repr(eval(line)), flush=True)
    except OSError as error: print(repr(type(error).__name__), flush=True)
"""
DATA = "/tmp/demi-test-of-a-disk"


class Nodes:
    """Nodes that evaluate what they are told."""

    def __init__(self, names=("a",), **fields):
        server = demi.Server([sys.executable, "-S", "do.py"], {"do.py": PROGRAM}, **fields)
        self.world = ProcessWorld(dict.fromkeys(names, server), inputs={"do": lambda code: code})
        self.world.replicas = names
        self.world.reset(0)

    def take(self, *externals):
        return [self.world.take(self.world.offer([one])[0]) for one in externals][-1]

    def do(self, code, node="a"):
        return eval(self.take(demi.input(node, "do", code)).log[-1])

    def reboot(self, fault=None):
        self.take(fault or demi.power_loss("a"), demi.restart("a"))


@pytest.fixture
def start():
    made = []
    yield lambda *names, **options: made.append(Nodes(names or ("a",), **options)) or made[-1]
    for nodes in made:
        nodes.world.close()
    assert not os.path.exists(DATA)


@pytest.fixture
def real():
    """A real folder with two files. For root, the usual temporary folder would be private in any case."""
    with TemporaryDirectory(dir=Path(__file__).parent) as folder:
        for name in ("first", "second"):
            Path(folder, name).write_text("real")
        yield folder
        assert [path.read_text() for path in Path(folder).iterdir()] == ["real", "real"]


def test_no_other_node_sees_what_one_writes(start):
    nodes = start("a", "b")
    nodes.do(f"write('{DATA}', 'of a')")
    assert nodes.do(f"read('{DATA}')", "b") is None


@pytest.mark.parametrize("exists", [False, True])
def test_a_declared_folder_is_shared_and_survives_a_power_loss(start, real, exists):
    folder = real if exists else f"{DATA}/backups"
    nodes = start("a", "b", shared_folders=[folder])
    nodes.do(f"write('{folder}/new', 'of a')")
    nodes.reboot()
    for node in "ab":
        found = nodes.do(f"read('{folder}/new'), read('{folder}/first')", node)
        assert found == ("of a", "real" if exists else None)


@pytest.mark.parametrize("folder", ["'.'", "os.environ['TMPDIR']", repr(DATA)])
def test_a_power_loss_keeps_what_was_synced_wherever_it_lies(start, folder):
    nodes = start()
    nodes.do(f"os.makedirs({folder}, exist_ok=True), sync({folder} + '/..'), os.chdir({folder})")
    nodes.do("write('kept', 'a', True), write('kept', 'b'), write('lost', 'c')")
    nodes.do("write('direct', 'd', how=RWF_DSYNC)")
    nodes.reboot()
    found = nodes.do(f"[read({folder} + name) for name in ('/kept', '/lost', '/direct')]")
    assert found == ["a", None, "d"]


def test_a_synchronous_write_saves_its_own_pages_through_any_descriptor(start):
    nodes, synchronous = start(), "os.open('log', os.O_WRONLY | os.O_DSYNC)"
    nodes.do(
        "write('log', 'a' * 4 * 4096, True), write('log', 'b' * 4 * 4096, flags=0), write('e', 'e')"
    )
    nodes.do(f"os.write(os.dup({synchronous}), b'c'), os.pwrite({synchronous}, b'd', 2 * 4096)")
    nodes.do(f"copy_byte(os.open('e', 0), {synchronous}, 3 * 4096)")
    nodes.reboot()
    assert nodes.do("read('log')[::2048]") == "cbaadbeb"


def test_a_synchronous_append_saves_the_end_of_the_file_and_not_its_offset(start):
    nodes = start()
    nodes.do("write('log', 'a' * 4096, True), write('log', 'b', flags=0)")
    nodes.do("pwritev2(os.open('log', os.O_WRONLY), b'c', 0, RWF_DSYNC | RWF_APPEND)")
    nodes.reboot()
    assert nodes.do("read('log')[::4096]") == "ac"


def test_an_unsynced_change_of_a_real_file_is_undone(start, real):
    nodes = start()
    nodes.do(f"write('{real}/first', 'new', flags=os.O_TRUNC), os.remove('{real}/second')")
    nodes.reboot()
    assert f"the last writes to {real}/first" in nodes.world.kernel.hosts[0].unsynced
    assert nodes.do(f"read('{real}/first'), read('{real}/second')") == ("real", "real")


def test_a_folder_that_was_opened_before_its_first_change_can_be_synced(start, real):
    nodes = start()
    nodes.do(f"(lambda it: (os.remove('{real}/first'), os.fsync(it)))(os.open('{real}', 0))")
    nodes.reboot()
    assert nodes.do(f"os.listdir('{real}'), read('{real}/second')") == (["second"], "real")


def test_a_synced_file_can_move_between_the_parts_of_the_disk(start):
    nodes, draft = start(), "os.environ['TMPDIR'] + '/draft'"
    nodes.do(f"write({draft}, 'text', True), os.rename({draft}, '{DATA}'), sync('/tmp')")
    nodes.reboot()
    assert nodes.do(f"read('{DATA}')") == "text"


def test_damage_and_a_copy_reach_the_files_outside_the_folder(start, real, tmp_path):
    nodes = start()
    nodes.do(f"write('{real}/new', 'text')")
    nodes.world.copy_files_of("a", tmp_path / "copy")
    assert os.listdir(f"{tmp_path}/copy/_root{real}") == ["new"]
    assert nodes.take(demi.damage_file("a", "remove")).log == (f"the file {real}/new is removed",)


def test_an_ordinary_user_may_create_a_pid_file(tmp_path, monkeypatch):
    monkeypatch.setattr(shadow.os, "access", lambda *_: False)
    view = shadow.Shadow(f"{tmp_path}/run/copies", f"{tmp_path}/run")
    places = [
        view.redirect(f"{folder}/demi-test.pid", Access.CHANGE, follow=True, pid=0)
        for folder in ("/run", "/etc")
    ]
    assert places == [f"{tmp_path}/run/copies/run/demi-test.pid", None]


def test_the_first_process_is_the_program_of_the_node(start):
    nodes = start()
    host = nodes.world.kernel.hosts[0]
    # Nothing below is asked unless demi's own translation leads away from the host's process.
    assert translate(host, host.main, "/proc/1/cwd") == "/proc/self/cwd"
    assert with_real_ids(host.main.threads[host.main.pid], "/proc/1/cwd") == "/proc/self/cwd"
    assert nodes.do("os.readlink('/proc/1/cwd') == os.getcwd()")
    assert nodes.do("os.stat('/proc/1/cwd/do.py').st_size") == len(PROGRAM)
    assert nodes.do("os.access('/proc/1/cwd/do.py', os.R_OK)")


@pytest.fixture
def links():
    """A folder of the host with links to the first process and to this one."""
    with TemporaryDirectory(dir="/var/tmp") as links:
        for number in (1, os.getpid()):
            os.mkdir(folder := f"{links}/of-{number}")
            os.symlink(f"/proc/{number}", f"{folder}/direct")
            os.symlink("direct", f"{folder}/chained")
            os.symlink("/proc", f"{folder}/all")
            os.symlink(f"all/{number}", f"{folder}/in-two-parts")
            os.symlink(f"{folder}/direct", f"{links}/to-{number}")
        yield links


def spell_in_many_ways(nodes, links, number):
    """Return paths that lead to the folder of a process, through links of the host and of the node."""
    folder = f"{links}/of-{number}"
    nodes.do(f"os.symlink('/proc/{number}', 'own-{number}')")
    nodes.do(f"os.symlink('{links}/to-{number}', 'to-host-{number}')")
    nodes.do(f"os.symlink('{links}/to-{number}', '{links}/new-{number}')")
    here = nodes.do("os.getcwd()")
    return [
        *(f"{start}/{number}" for start in ("/proc", "//proc/.", "/usr/../proc", "/proc/self/..")),
        *(f"/proc/{way}/{number}" for way in ("net/../..", "thread-self/../../..")),
        f"/proc/self/root/proc/{number}",
        f"/dev/fd/../../{number}",
        *(f"{folder}/{name}" for name in ("direct", "chained", "in-two-parts")),
        *(f"{links}/{name}-{number}" for name in ("to", "new")),
        *(f"{here}/{name}-{number}" for name in ("own", "to-host")),
    ]


@pytest.mark.parametrize("has_private_files", [False, True])
def test_no_spelling_of_a_path_leads_to_a_process_of_the_host(
    start, links, has_private_files, monkeypatch
):
    nodes = start()
    if not has_private_files:
        monkeypatch.setattr("demi.interpose.processes.nodes.commands.allowed", lambda: {"file"})
        nodes.world.replicas, nodes.world.kernel.hosts[0].shadow = (), None
        nodes.world.reset(0)
    main, here = nodes.world.kernel.hosts[0].main, nodes.do("os.getcwd()")
    # This test's own process stands in for the host's first one, until others have proved to be hidden.
    assert os.getpid() != main.number
    for path in spell_in_many_ways(nodes, links, os.getpid()):
        assert spell_plainly(main, f"{path}/cmdline", follow=True) == f"/proc/{os.getpid()}/cmdline"
        assert nodes.do(f"os.access('{path}/cmdline', os.F_OK)") is False
        for call in ("os.stat", "open", "os.chdir", "os.statvfs", "os.readlink"):
            assert nodes.do(f"{call}('{path}/cwd')") == "FileNotFoundError"
    for path in spell_in_many_ways(nodes, links, 1):
        assert spell_plainly(main, f"{path}/cwd", follow=True) == here
        assert nodes.do(f"os.access('{path}/cwd/do.py', os.R_OK)")
        assert nodes.do(f"os.chdir('{path}/cwd'), read('{path}/stat').split()[0]") == (None, "100")
    nodes.do(f"__import__('_socket').socket(1).bind('{links}/to-1/cwd/socket')")
    assert "socket" in nodes.do("os.listdir()")
    nodes.do(f"os.chdir('{links}')")
    assert nodes.do("read('to-1/stat').split()[0]") == "100"


def test_execveat_finds_a_program_among_the_private_files(start):
    nodes = start()
    nodes.do(f"write('{DATA}', '#!/bin/sh\\necho 7'), os.chmod('{DATA}', 0o755)")
    call = f"__import__('ctypes').CDLL(None).syscall({NUMBERS['execveat']}, -100, b'{DATA}', None, None, 0)"
    step = nodes.take(demi.input("a", "do", f"os.wait() if os.fork() else os._exit({call})"))
    assert "7" in step.log


def test_a_program_that_execveat_starts_counts_among_the_files_of_a_search(start, monkeypatch):
    monkeypatch.setattr(opened_files, "_journal", [])
    opened_files.begin_journal()
    number = NUMBERS["execveat"]
    call = f"__import__('ctypes').CDLL(None).syscall({number}, -100, b'/bin/true', None, None, 0)"
    start().take(demi.input("a", "do", f"os.wait() if os.fork() else os._exit({call})"))
    assert any(path.endswith("/bin/true") for path in opened_files.list_opened())


@pytest.mark.parametrize("is_synced", [False, True])
def test_a_new_name_is_lost_only_possibly_and_only_without_a_sync_of_its_folder(start, is_synced):
    nodes = start()
    nodes.do(f"write('new', 'text', True), {is_synced} and sync('.')")
    nodes.reboot(kinds.POWER_LOSS.at("a", args={kinds.LOSES_NAMES: True}))
    assert nodes.do("read('new')") == ("text" if is_synced else None)
    assert bool(nodes.world._condition) != is_synced


IN_THE_BACKGROUND = "_thread.start_new_thread(lambda: (write('log', 'a', {}), print('synced')), ())"


@pytest.mark.parametrize("how", ["True", "how=RWF_DSYNC", "flags=os.O_DSYNC"])
def test_the_power_can_fail_during_a_sync_while_other_threads_go_on(start, how):
    nodes = start()
    step = nodes.take(demi.slow_disk("a"), demi.input("a", "do", IN_THE_BACKGROUND.format(how)))
    assert SYNC_WAITS in step.log and "synced" not in step.log and nodes.do("1 + 1") == 2
    nodes.reboot()
    assert nodes.do("read('log'), sync('.')") == (None, None)


def test_a_sync_outlasts_a_signal_and_a_pause_and_returns_when_the_disk_is_fast(start):
    nodes = start()
    nodes.do("_signal.signal(_signal.SIGALRM, lambda *_: print('alarm')), _signal.alarm(1)")
    nodes.take(demi.slow_disk("a"), demi.input("a", "do", "write('log', 'a', True)"))

    def pass_time():
        (timer,) = [event for event in nodes.world.enabled() if event[0] == Kind.TIMER]
        return nodes.world.take(timer).log

    assert not pass_time()
    nodes.take(demi.pause("a"), demi.fast_disk("a"), demi.resume("a"))
    assert pass_time() == ("alarm", "None")
    nodes.reboot()
    assert nodes.do("read('log')") == "a"


def test_shared_folders_must_be_a_list_of_absolute_paths():
    for wrong in ("/srv", ["backups"]):
        with pytest.raises(demi.TargetError, match="shared_folders"):
            replace(demi.Server("server"), shared_folders=wrong)
