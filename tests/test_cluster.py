"""Searches on a cluster give the answers of one process, whatever happens to its workers."""

from __future__ import annotations

import json
import os
import platform
import re
import shutil
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from importlib.util import find_spec
from pathlib import Path

import psutil
import pytest

from demi import __version__
from demi.core.errors import UsageError
from demi.remote.command import Remote

pytestmark = [
    pytest.mark.slow,  # a cluster takes some seconds to start
    pytest.mark.skipif(find_spec("distributed") is None, reason="distributed is an extra"),
]

SKELETON = "own.py"


def demi(*words: str, cwd: Path, **environment: str) -> subprocess.Popen[str]:
    return subprocess.Popen(
        [sys.executable, "-m", "demi", *words],
        cwd=cwd,
        text=True,
        stdout=subprocess.PIPE,
        stderr=subprocess.DEVNULL,
        env={**os.environ, **environment},
    )


def answer(cwd: Path, *words: str) -> dict[str, object]:
    """The last line of `--json`, without what depends on the time and on where the work was done."""
    process = demi("--json", *words, cwd=cwd)
    out, _ = process.communicate(timeout=600)
    last: dict[str, object] = json.loads(out.splitlines()[-1])
    return {key: last[key] for key in last if key not in ("seconds", "why", "next")}


def begun(folder: Path) -> tuple[subprocess.Popen[str], str]:
    """A scheduler with a worker, and its address."""
    cluster = demi("cluster", "start", "-j", "1", "--port", "0", cwd=folder, PYTHONHASHSEED="1")
    assert cluster.stdout is not None
    found = re.search(r"tcp://[\d.:]+", cluster.stdout.readline())
    assert found is not None
    return cluster, found[0]


@pytest.fixture(scope="module")
def address(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """A scheduler with a worker, and another that joined over TCP; each has a hash seed of its own."""
    folder = tmp_path_factory.mktemp("cluster")
    cluster, at = begun(folder)
    started = [cluster, demi("cluster", "worker", at, "-j", "1", cwd=folder, PYTHONHASHSEED="2")]
    from distributed import Client

    with Client(at, set_as_default=False) as client:
        client.wait_for_workers(2, timeout=600)
    yield at
    for process in reversed(started):
        process.send_signal(signal.SIGINT)
        process.wait(60)


def worker_addresses(address: str) -> list[str]:
    from distributed import Client

    with Client(address, set_as_default=False) as client:
        return sorted(client.scheduler_info(n_workers=-1)["workers"])


def workers_of(address: str) -> list[psutil.Process]:
    from distributed import Client

    with Client(address, set_as_default=False) as client:
        return [psutil.Process(pid) for pid in client.run(os.getpid).values()]


def await_busy_worker(address: str, search: subprocess.Popen[str]) -> psutil.Process:
    """A search prints its first line before it has connected, and so before it could lose a worker."""
    from distributed import Client

    with Client(address, set_as_default=False) as client:
        pids = client.run(os.getpid)
        while not (busy := [worker for worker, tasks in client.processing().items() if tasks]):
            assert search.poll() is None
    return psutil.Process(pids[busy[0]])


@pytest.mark.parametrize("seed", range(0, 1000, 100))
@pytest.mark.soak_after(1)
def test_a_hunt_finds_what_one_process_finds(tmp_path: Path, address: str, seed: int) -> None:
    words = ("fuzz", "raft", "--bug", "46", "--seed", str(seed), "-n", "60", "--no-minimize")
    here = answer(tmp_path, *words, "-j", "1")
    assert answer(tmp_path, *words, "--on", address) == here
    assert here["runs"]


def test_a_target_in_a_file_is_sent_with_the_modules_that_it_imports(
    tmp_path: Path, address: str
) -> None:
    demi("init", "actor", SKELETON, cwd=tmp_path).wait(60)
    file = tmp_path / SKELETON
    (tmp_path / "rules").mkdir()
    (tmp_path / "rules/__init__.py").write_text("from rules.first import FIRST\n")
    (tmp_path / "rules/first.py").write_text("FIRST = 0\n")
    text = file.read_text().replace("import demi\n", "import demi\nfrom rules import FIRST\n", 1)
    file.write_text(text.replace("self.value = 0", "self.value = FIRST", 1))
    words = ("fuzz", SKELETON, "--seed", "1", "--no-minimize")
    here = answer(tmp_path, *words, "-j", "1")
    assert here["verdict"] == "violated"
    assert answer(tmp_path, *words, "--on", address) == here


@pytest.mark.skipif(find_spec("os_ken") is None, reason="os-ken is an extra")
def test_the_files_that_settings_name_are_sent(tmp_path: Path, address: str) -> None:
    (tmp_path / "base.py").write_text("from ryu.app.simple_switch_13 import SimpleSwitch13\n")
    (tmp_path / "app.py").write_text("import base\nclass App(base.SimpleSwitch13): pass\n")
    network = {"hosts": {"h1": "s1", "h2": "s2"}, "links": [["s1", "s2"]]}
    (tmp_path / "net.json").write_text(json.dumps(network))
    words = ("fuzz", "sdn", "--app", "app.py", "--topology", "net.json", "-n", "2")
    last = answer(tmp_path, *words, "--seed", "1", "--no-minimize", "--on", address)
    assert last["verdict"] == "violated", last


DEADLY = """import os
import demi

class Server(demi.Node):
    def on_start(self, ctx):
        self.got = ""

    def on_message(self, ctx, sender, msg):
        self.got += sender
        if self.got == "edcb":
            os._exit(3)

class Client(demi.Node):
    def on_start(self, ctx):
        ctx.send("server", "hello")

deadly = demi.actors("deadly", {"server": Server, **dict.fromkeys("bcde", Client)})
"""


def test_a_run_that_ends_its_process_is_found_and_the_worker_lives_on(
    tmp_path: Path, address: str
) -> None:
    (tmp_path / SKELETON).write_text(DEADLY)
    words = ("fuzz", SKELETON, "--seed", "1", "-n", "100")
    before = workers_of(address)
    here = answer(tmp_path, *words, "-j", "2")
    assert here["verdict"] == "violated"
    assert answer(tmp_path, *words, "--on", address) == here
    assert workers_of(address) == before


def test_what_is_no_scheduler_is_said_at_once(address: str) -> None:
    from demi.remote.engine import connect

    with socket.create_server(("127.0.0.1", 0)) as silent:
        other = f"tcp://127.0.0.1:{silent.getsockname()[1]}"
        for place, why in {
            "nowhere": "missing port",
            "tls://127.0.0.1:1": "check your TLS configuration",
            worker_addresses(address)[0]: f"whose scheduler is {address}",
            other: "nothing in 10 seconds",
        }.items():
            with pytest.raises(UsageError, match=why):
                connect(place)


def test_a_worker_with_other_versions_refuses_the_work(tmp_path: Path) -> None:
    (tmp_path / SKELETON).write_text(DEADLY)
    here = {"demi": "9.0", "python": platform.python_version(), "gone": "1.0"}
    sent = Remote(SKELETON, SKELETON, {}, None, here, "tcp://ann:8786")
    with pytest.raises(UsageError) as caught:
        sent.load(tmp_path)
    assert caught.value.what.endswith(f": demi {__version__} (here 9.0), gone none (here 1.0)")
    assert "demi cluster status tcp://ann:8786 shows" in caught.value.remedy


def test_tasks_are_longer_where_more_workers_wait_for_the_scheduler() -> None:
    from demi.remote.engine import TASKS_PER_THREAD, Cluster

    class Large(Cluster[int, int]):
        workers = 0
        slots = property(lambda self: TASKS_PER_THREAD * self.workers)  # type: ignore[assignment]

    one = object.__new__(Large)
    seconds = []
    for one.workers in (2, 10, 50, 200, 1000):
        seconds.append(one.task_seconds)
    assert seconds == [1, 1, 5, 20, 30]


def test_an_exploration_has_the_same_classes(tmp_path: Path, address: str) -> None:
    words = ("explore", "raft", "--bug", "none", "--set", "nodes=3", "--bound", "steps=7")
    here = answer(tmp_path, *words, "--algorithm", "source")
    there = answer(tmp_path, *words, "--algorithm", "source", "--on", address)
    assert there["executions"] == here["executions"]
    assert there["cut"] == here["cut"]
    assert here["cut"]


@pytest.mark.slow
def test_a_worker_that_is_killed_changes_nothing(tmp_path: Path, address: str) -> None:
    words = ("fuzz", "raft", "--bug", "none", "--seed", "3", "-n", "300", "--steps", "100")
    here = answer(tmp_path, *words, "-j", "2")
    hunt = demi("--json", *words, "--on", address, cwd=tmp_path)
    await_busy_worker(address, hunt).kill()
    out, _ = hunt.communicate(timeout=600)
    there = json.loads(out.splitlines()[-1])
    assert (there["runs"], there["steps"]) == (here["runs"], here["steps"]) == (300, here["steps"])
    assert all(f" --on {address} " in command for command in there["next"])
    assert "lost the Dask worker" in out


LONG_SEARCHES = [
    ("fuzz", "raft", "--seed", "3", "-n", "100000"),
    ("explore", "raft", "--bound", "steps=14"),
]


@pytest.mark.parametrize("words", LONG_SEARCHES)
def test_a_cluster_that_goes_away_ends_the_search_and_loses_nothing(
    tmp_path: Path, words: tuple[str, ...]
) -> None:
    cluster, at = begun(tmp_path)
    search = demi("--json", *words, "--on", at, cwd=tmp_path)
    await_busy_worker(at, search)
    for process in (*psutil.Process(cluster.pid).children(recursive=True), cluster):
        process.kill()
    out, _ = search.communicate(timeout=600)
    assert search.returncode == 2, out
    assert "no longer answer" in out or "no longer respond" in out
    (again,) = {one for line in out.splitlines() for one in json.loads(line).get("next", [])[:1]}
    rest = again.partition(at)[2].split()
    assert rest[0] == "--resume"
    assert demi(*words, *rest, "--max-time", "1s", cwd=tmp_path).wait(600) == 0


@pytest.mark.parametrize("words", LONG_SEARCHES)
def test_a_search_whose_last_worker_dies_ends_and_loses_nothing(tmp_path, words):
    cluster, at = begun(tmp_path)
    try:
        impatient = (
            "import demi.remote.engine as e, demi.cli.main as m; e.NO_WORKER_SECONDS = 1; m.run()"
        )
        command = [sys.executable, "-c", impatient, "--json", *words, "--on", at]
        search = subprocess.Popen(command, cwd=tmp_path, text=True, stdout=subprocess.PIPE)
        await_busy_worker(at, search)
        from distributed import Client

        with Client(at, set_as_default=False) as client:
            client.retire_workers(worker_addresses(at), close_workers=True)
        out, _ = search.communicate(timeout=600)
    finally:
        cluster.send_signal(signal.SIGINT)
        cluster.wait(60)
    assert search.returncode == 2, out
    (again,) = {one for line in out.splitlines() for one in json.loads(line).get("next", [])[:1]}
    rest = again.partition(at)[2].split()
    assert rest[0] == "--resume"
    assert demi(*words, *rest, "--max-time", "1s", cwd=tmp_path).wait(600) == 0


POOL = """
import os
from pathlib import Path

import demi

def read_limit():
    return int({limit})

AT_IMPORT = read_limit() if {is_at_import} else 0

class Pool(demi.Node):
    def __init__(self):
        self.used = 0

    def on_message(self, ctx, sender, msg):
        self.used += 1

target = demi.actors("pool", {{"n1": Pool}})

@target.input("n1")
def take():
    return "take"

@target.invariant
def fits(view):
    return "too many" if view["n1"].used > (AT_IMPORT or read_limit()) else None
"""


def search_on(address, folder, *words, **environment):
    """Return the exit code of a search on a cluster, and all that it has printed."""
    search = demi("--json", *words, "--on", address, cwd=folder, **environment)
    out, _ = search.communicate(timeout=600)
    return search.returncode, out


@pytest.mark.parametrize(
    ("limit", "is_at_import", "named"),
    [
        ('os.environ.get("POOL_SIZE", 100)', True, "POOL_SIZE"),
        ('os.getenv("PO" + "OL_SIZE".strip(), 100)', False, "POOL_SIZE"),
        ('{k.lower(): v for k, v in os.environ.items()}.get("pool_size", 100)', True, "POOL_SIZE"),
    ],
    ids=["named", "computed", "copied"],
)
def test_a_worker_with_another_variable_is_refused(tmp_path, address, limit, is_at_import, named):
    (tmp_path / SKELETON).write_text(POOL.format(limit=limit, is_at_import=is_at_import))
    words = "fuzz", SKELETON, "--seed", "1", "-n", "20"
    code, out = search_on(address, tmp_path, *words, POOL_SIZE="1", UNUSED_TOKEN="1")
    assert code == 2 and named in out and "UNUSED_TOKEN" not in out
    assert search_on(address, tmp_path, *words, UNUSED_TOKEN="1")[0] == 0


OPTIONAL_FILE = """
def read_optional(name):
    try:
        return Path(name).read_text()
    except FileNotFoundError:
        return 100
"""


@pytest.mark.parametrize("is_at_import", [True, False])
def test_a_worker_that_lacks_a_file_is_refused(tmp_path, address, is_at_import):
    source = POOL.format(limit='read_optional("LIMIT".lower() + ".txt")', is_at_import=is_at_import)
    (tmp_path / SKELETON).write_text(OPTIONAL_FILE + source)
    words = "explore", SKELETON, "--items", "3", "--seed", "1"
    assert search_on(address, tmp_path, *words)[0] == 0
    (tmp_path / "limit.txt").write_text("1")
    code, out = search_on(address, tmp_path, *words)
    assert code == 2 and "lacks the file limit.txt" in out


SLEEPER = """
import demi

server = demi.Server("sh -c 'echo role follower; while sleep 1; do :; done'", shows={"role": r"role (\\w+)"})
target = demi.processes("sleeper", {"a": server}, steps=80, faults=["crash"])

@target.invariant
def has_no_leader(view):
    return "a leader" if view["a"] and view["a"].role == "leader" else None
"""


@pytest.mark.needs("ptrace")
def test_a_worker_with_another_installed_program_is_refused(tmp_path, address):
    (tmp_path / SKELETON).write_text(SLEEPER)
    (other := tmp_path / "bin").mkdir()
    shutil.copy(shutil.which("sleep"), other)
    words = "fuzz", SKELETON, "--seed", "1", "-n", "2"
    path = f"{other}:{os.environ['PATH']}"
    code, out = search_on(address, tmp_path, *words, PATH=path)
    assert code == 0, out
    with (other / "sleep").open("ab") as program:
        program.write(b"another build")
    code, out = search_on(address, tmp_path, *words, PATH=path)
    assert code == 2 and "has another program" in out and "sleep" in out


def test_a_killed_search_leaves_nothing_on_the_workers(tmp_path, address):
    from distributed import Client

    def left_over(dask_worker):
        plugins = [name for name in dask_worker.plugins if name.startswith("demi-")]
        return plugins + [str(one) for one in Path(dask_worker.local_directory).glob("demi-*")]

    demi("init", "actor", SKELETON, cwd=tmp_path).wait(60)
    words = "fuzz", SKELETON, "--expect", "crash", "-n", "100000000", "--on", address
    with Client(address, set_as_default=False) as client, demi(*words, cwd=tmp_path) as search:
        while not all(len(found) == 2 for found in client.run(left_over).values()):
            assert search.poll() is None
        search.kill()
        assert any(not any(client.run(left_over).values()) for _ in range(5000))
