"""A server that never starts again is an outage, and a fault in a young cluster is pointed out."""

import subprocess
import sys

import pytest

from tests.verdicts.small_project import SmallProject

pytestmark = [pytest.mark.slow, pytest.mark.needs("ptrace")]

SERVERS = """{
    "db": "python3 -S durable.py",
    "standby": demi.Server("python3 -S standby.py", restart="always"),
}"""
STANDBY = """
    import os, sys, time

    if os.path.exists("standby.pid"):
        {second_start}
    open("standby.pid", "w").close()
    time.sleep(1e6)
"""
RESTART = """
    @target.scenario
    def restart(run):
        yield run.seconds(2)
        yield [demi.crash("standby"), demi.restart("standby")]
"""


@pytest.mark.parametrize(
    ("second_start", "is_broken"),
    [
        pytest.param("sys.exit('standby.pid exists')", True, id="stale file"),
        pytest.param("os.remove('standby.pid'); sys.exit(1)", False, id="fails once"),
        pytest.param("time.sleep(8); sys.exit(1)", True, id="fails late"),
        pytest.param("sys.exit(0)", True, id="exits with 0"),
        pytest.param("time.sleep(4); sys.exit(0)", False, id="does a job"),
        pytest.param("import wire; wire.read(wire.connect('db')); sys.exit(0)", False, id="polls"),
    ],
)
def test_a_server_without_a_client_must_start_again(tmp_path, second_start, is_broken):
    options = "endpoints=['db'], faults={'crash': ['standby']}, recovery=10"
    standby = STANDBY.format(second_start=second_start)
    answer = SmallProject(tmp_path, SERVERS, options, RESTART, standby=standby).fuzz(
        "-n 1 --scenario restart"
    )
    assert answer.code == is_broken, answer
    assert (
        not is_broken or answer.lines["violation"]["fingerprint"] == "available/keeps exiting/hang"
    )


@pytest.mark.needs("namespaces")
@pytest.mark.parametrize("is_fixed", [False, True])
def test_a_native_export_restarts_a_server_and_sees_its_loop(tmp_path, is_fixed):
    options = "endpoints=['db'], faults={'crash': ['standby']}, recovery=12"
    standby = STANDBY.format(second_start="sys.exit('standby.pid exists')")
    project = SmallProject(tmp_path, SERVERS, options, RESTART, standby=standby)
    assert project.fuzz("-n 1 --scenario restart").code == 1
    assert project.demi("export 1 --to native -o native").code == 0
    if is_fixed:
        fails_once = "os.remove('standby.pid'); sys.exit("
        project.edit("native/nodes/standby/standby.py", "sys.exit(", fails_once)
    script = [sys.executable, "-I", "-S", str(tmp_path / "native" / "run.py"), "-n", "1"]
    done = subprocess.run(script, capture_output=True, text=True, check=False)
    assert done.returncode == (5 if is_fixed else 1), done.stdout + done.stderr


@pytest.mark.parametrize(("age", "is_young"), [(2, True), (40, False)])
def test_a_late_failover_says_if_the_cluster_was_young(tmp_path, age, is_young):
    proxy = """
        import sys
        from base import serve
        from wire import ask, connect

        def forward(*words):
            try:
                return ask(connect(sys.argv[1]), *words)
            except OSError as error:
                raise ValueError(error) from None

        serve({"add": lambda value: forward("add", value), "read": lambda: forward("read")})
    """
    scenario = f"""
        @target.scenario
        def stop(run):
            yield run.seconds({age})
            yield demi.crash("db")
            yield run.seconds(10)
    """
    servers = "{'db': 'python3 -S durable.py', 'proxy': 'python3 -S proxy.py {db}'}"
    options = "endpoints=['proxy'], faults=['crash'], failover=3"
    project = SmallProject(tmp_path, servers, options, scenario, proxy=proxy)
    violation = project.fuzz("-n 1 --scenario stop").lines["violation"]
    assert (violation["invariant"], "@target.ready" in violation["advice"]) == (
        "failover",
        is_young,
    )
