"""What packaged servers do while they start."""

import os
import sys
from contextlib import closing

import pytest

import demi
from demi.core import phase
from demi.core.locations import WORKLOAD_FILE
from demi.fuzzer import warm_up
from demi.interpose.processes import supervisor
from demi.interpose.processes.preemption import floods
from demi.interpose.processes.programs.project_files import write_files
from demi.interpose.processes.world import ProcessWorld
from demi.machine import synced
from demi.scheduler.execute import Subject

pytestmark = [pytest.mark.needs("ptrace"), pytest.mark.slow]

EXEC_BESIDE_A_THREAD = """
import os, threading
threading.Thread(target=threading.Event().wait, daemon=True).start()
try:
    os.execv("/nowhere", ["nothing"])
except OSError:
    os.execv("/bin/sh", ["sh", "-c", "echo replaced; read x"])
"""


def output_of_start(command, **options):
    with closing(ProcessWorld({"n1": demi.Server(command)}, **options)) as world:
        world.replicas = ["n1"]
        return world.reset(0).log


def python(script):
    return [sys.executable, "-S", "-c", script]


def test_the_main_thread_can_replace_a_process_that_has_others():
    assert output_of_start(python(EXEC_BESIDE_A_THREAD)) == ("replaced",)


@pytest.mark.parametrize(
    "call",
    [
        "os.stat('.')",
        "os.access('.', 0)",
        "open(f'{i}', 'w').close(), open(f'./{i}').close(), os.remove(f'{i}')",
    ],
)
def test_a_long_start_is_refused_only_if_it_does_not_end(monkeypatch, call):
    monkeypatch.setattr(floods, "FLOOD", 500)
    monkeypatch.setattr(supervisor, "UNCOUNTED_MAX", 100)
    script = "import os\nfor i in range({}): {}\nprint('up', flush=True)\ninput()"
    assert output_of_start(python(script.format(1500, call))) == ("up",)
    monkeypatch.setattr(floods, "FLOOD_SECONDS", 0.1)
    with pytest.raises(demi.TargetError, match="without stopping"):
        output_of_start(python(script.format(10**12, call)))


@pytest.mark.slow_after(1)
@pytest.mark.parametrize(
    "work",
    ["sum(range(10**6)), os.stat('.')", "os.fork() or os._exit(sum(range(10**6)) % 2); os.wait()"],
)
def test_a_start_that_computes_between_few_calls_meets_the_limit_too(monkeypatch, work):
    monkeypatch.setattr(floods, "_CALLS_PER_CHECK", 10**9)
    monkeypatch.setattr(floods, "_SECONDS_PER_CHECK", 0.0)
    monkeypatch.setattr(floods, "FLOOD_SECONDS", 0.2)
    with pytest.raises(demi.TargetError, match="without stopping") as caught:
        output_of_start(python(f"import os\nfor _ in range(900): {work}\ninput()"))
    assert "DEMI_SLOWDOWN" in caught.value.remedy


def test_a_start_may_go_on_for_as_long_as_it_opens_installed_files(monkeypatch, tmp_path):
    monkeypatch.setattr(floods, "FLOOD_SECONDS", 0.0)
    monkeypatch.setattr(floods, "_SECONDS_PER_CHECK", float("inf"))
    for number in range(10):
        (tmp_path / f"{number}").touch()
    load = f"for i in range(10): open(f'{tmp_path}/{{i}}'), [os.stat('.') for _ in range(400)]"
    assert output_of_start(python(f"import os\n{load}\nprint('up', flush=True)\ninput()")) == (
        "up",
    )


def test_a_thread_that_polls_with_access_lets_the_others_run(monkeypatch):
    monkeypatch.setattr(supervisor, "UNCOUNTED_MAX", 100)
    script = (
        "import _thread, os\n_thread.start_new_thread(os.mkdir, ('flag',))\n"
        "while not os.access('flag', 0): pass\nprint('up', flush=True)\ninput()"
    )
    assert output_of_start(python(script)) == ("up",)


def test_a_file_that_a_shell_command_names_is_there(tmp_path):
    (tmp_path / "store.conf").write_text("settings\n")
    assert output_of_start("sh -c 'cat <store.conf; read x'", beside=tmp_path) == ("settings",)


def test_a_file_that_a_shell_script_names_is_there(tmp_path):
    (tmp_path / "store.conf").write_text("settings\n")
    (tmp_path / "start.sh").write_text('cat "$(dirname $0)/store.conf"; read x')
    assert output_of_start("sh start.sh", beside=tmp_path) == ("settings",)


def test_the_client_of_a_workload_gets_the_files_that_the_target_names(tmp_path):
    (tmp_path / "conf").mkdir()
    for name in ("template.txt", "n1.yml", "conf/a", "unrelated"):
        (tmp_path / name).touch()
    (tmp_path / "t.py").write_text('HERE / "template.txt", f"{name}.yml", HERE / "conf", "..", "/"')
    write_files(demi.Server("python3 t.py", {WORKLOAD_FILE: ""}), tmp_path / "node", tmp_path, {})
    assert {*os.listdir(tmp_path / "node")} == {
        WORKLOAD_FILE,
        "t.py",
        "template.txt",
        "n1.yml",
        "conf",
    }


def test_a_server_has_the_usual_limits_and_settings():
    script = "ulimit -n; ulimit -t; ulimit -n 9000; sh -c 'ulimit -n'; cat /proc/sys/vm/max_map_count; read x"
    assert output_of_start(["sh", "-c", script]) == ("65536", "unlimited", "9000", "1048576")


@pytest.mark.needs("java")
@pytest.mark.parametrize(("own", "level"), [("", 1), ("-XX:TieredStopAtLevel=3", 3)])
def test_a_jvm_behind_a_script_gets_options_and_its_own_win(own, level):
    script = f"env -i $(command -v java) {own} -XX:+PrintCommandLineFlags -version; read x"
    assert f"-XX:TieredStopAtLevel={level} " in "".join(output_of_start(["sh", "-c", script]))


def test_a_failed_start_quotes_the_first_error_and_gives_no_unfitting_remedy():
    script = "echo '[ERROR] bad root key'; (: </dev/tty) 2>&-; sleep 9 & seq 9; exit 1"
    with pytest.raises(demi.TargetError) as caught:
        output_of_start(["sh", "-c", script])
    assert "[ERROR] bad root key ... 5 / 6" in caught.value.where
    assert not any(
        word in caught.value.remedy for word in ("terminal", "user=", "background", "ends=")
    )


def test_the_error_of_an_expensive_start_is_met_once():
    failing = python("import os\nfor _ in range(3000): os.stat('.')\nos._exit(3)")
    subject = Subject(demi.processes("failing", {"n1": failing}).target, {})
    with closing(subject.world):
        for _ in range(2):
            with pytest.raises(demi.TargetError, match="exit 3"):
                warm_up.start_of(subject)
        assert subject.world.cold_starts == 1


def test_the_progress_of_a_start_names_the_costliest_node(monkeypatch):
    monkeypatch.setattr(supervisor, "_CALLS_PER_REPORT", 1)
    monkeypatch.setattr(phase, "NOTICEABLE_CPU_SECONDS", 0)
    servers = {
        "busy": demi.Server(python("sum(range(10**7)); input()")),
        "idle": demi.Server("cat"),
    }
    with closing(ProcessWorld(servers)) as world, phase.in_phase(f"{phase.STARTING}; no leader"):
        world.reset(0)
        assert "0 s simulated, busy used" in phase.current_phase()
        assert phase.current_phase().endswith("; no leader")


def test_a_sync_of_a_preallocated_log_keeps_about_what_was_written(tmp_path):
    with open(path := tmp_path / "log", "w+b", 0) as log:
        os.posix_fallocate(log.fileno(), 0, 8 << 20)
        log.write(b"x" * 30_000)
        log.read()
    content = synced.read(str(path))
    assert sum(len(data) for _, data in content.parts) < 100_000
    synced.write(content, str(tmp_path / "copy"))
    assert (tmp_path / "copy").read_bytes() == path.read_bytes()


def test_a_script_with_the_name_of_a_runtime_gets_no_options(tmp_path):
    (tmp_path / "java").write_text('#!/bin/sh\necho "$@"; read x')
    (tmp_path / "java").chmod(0o755)
    assert output_of_start("./java own", beside=tmp_path) == ("own",)


def test_a_later_crash_quotes_the_error_above_its_report():
    script = "echo '[ERROR] no peer'; sleep 1; echo 'FATAL: bad index'; seq 9; exit 1"
    with closing(ProcessWorld({"n1": demi.Server(["sh", "-c", script])})) as world:
        world.replicas = ["n1"]
        world.reset(0)
        world.has_had_fault = True
        while (failure := world.take(world.enabled()[0]).failure) is None:
            pass
    assert failure.message == "FATAL: bad index ... 5 / 6 / 7 / 8 / 9"
