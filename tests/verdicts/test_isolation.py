"""Neither a limit of the shell nor a scenario lets a run change a real file."""

import os
import resource
import subprocess
import sys

import pytest

from demi.confinement import landlock
from tests.verdicts.small_project import QUICK, SmallProject

pytestmark = [pytest.mark.slow, pytest.mark.needs("ptrace")]


def run_limited(project, kind, most, line):
    return subprocess.run(
        [sys.executable, "-m", "demi", *line.split()],
        cwd=project.folder,
        preexec_fn=lambda: resource.setrlimit(kind, (most, most)),
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=False,
    )


@pytest.fixture
def overwriter(tmp_path):
    """A correct store whose start also writes to a real file."""
    (tmp_path / "data.txt").write_text("mine")
    start = f"echo other > {tmp_path}/data.txt; exec python3 -S durable.py"
    command = ["sh", "-c", start, "durable.py", "base.py"]
    project = SmallProject(tmp_path, repr({"n1": command}), "faults=['crash'], startup=2, steps=80")
    project.edit("base.py", '("", 7070)', '(os.environ.get("HOST", ""), 7070)')
    return project


def test_a_limit_of_cpu_time_changes_nothing(overwriter):
    done = run_limited(overwriter, resource.RLIMIT_CPU, 600, f"fuzz target.py {QUICK} -n 1")
    assert (done.returncode, "black" in done.stdout) == (0, False), done.stdout
    assert (overwriter.folder / "data.txt").read_text() == "mine"


def test_a_program_that_reaches_that_limit_has_not_crashed(tmp_path):
    project = SmallProject(tmp_path, """{"n1": "python3 -Sc 'while True: pass'"}""")
    done = run_limited(project, resource.RLIMIT_CPU, 5, "run target.py")
    said = " ".join(done.stdout.split())
    assert (done.returncode, "`ulimit -t` is 5" in said) == (5, True), said


@pytest.mark.skipif(landlock.abi_version() < landlock.ABI_TRUNCATE, reason="needs Landlock")
@pytest.mark.parametrize(("option", "content"), [("", "mine"), ("--allow-escape file", "other\n")])
def test_a_black_box_changes_no_real_file_unless_that_is_allowed(overwriter, option, content):
    overwriter.edit("target.py", "exec python3", "HOST={n1} exec python3")
    done = run_limited(
        overwriter, resource.RLIMIT_NOFILE, 600, f"{option} run target.py --steps 10"
    )
    assert (overwriter.folder / "data.txt").read_text() == content
    assert "real ports" in done.stdout and done.returncode == 0, done.stdout
    assert ("can also change any file" in " ".join(done.stdout.split())) == bool(option)


LOGGING = """
    import logging, os, pathlib

    @target.scenario
    def noted(run):
        with open("scenario.log", "a") as log:
            log.write(" and more")
        os.makedirs("logs/today", exist_ok=True)
        logging.FileHandler("logs/today/steps.log").close()
        yield [demi.crash("n1"), demi.restart("n1")]
        assert pathlib.Path("scenario.log").read_text().startswith("mine and more")
        assert os.path.exists("logs/today/steps.log")
"""


def test_a_scenario_writes_its_log_to_a_private_copy(tmp_path):
    project = SmallProject(tmp_path, options="faults=['crash'], recovery=6", rest=LOGGING)
    (log := tmp_path / "scenario.log").write_text("mine")
    line = f"fuzz target.py {QUICK} -n 2 --scenario noted"
    done = run_limited(project, resource.RLIMIT_CORE, 0, line)
    assert done.returncode == 0 and "private copy" in done.stdout, done.stdout
    assert (log.read_text(), os.path.exists(tmp_path / "logs")) == ("mine", False)
    assert project.demi(f"--allow-escape file {line}").code == 0
    assert log.read_text().startswith("mine and more")
