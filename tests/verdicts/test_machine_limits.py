"""A limit that demi has inherited is no bug of a server, and hides none."""

import os
import resource

import pytest

from tests.verdicts.small_project import QUICK, SmallProject
from tests.verdicts.test_isolation import run_limited

pytestmark = [pytest.mark.slow, pytest.mark.needs("ptrace")]

SERVER = """
    import os, sys
    from base import load, serve, store

    def add(value):
        if len(load("log")) == 8:  # The start is over.
            {work}
        store("log", [value])

    serve({{"add": add, "read": lambda: load("log")}})
"""
MEMORY = resource.RLIMIT_DATA, 600 << 20
ALLOCATES = "bytes(800 << 20)"
DROPS_THE_VALUE = f"""try: {ALLOCATES}
            except MemoryError: return print("MemoryError", file=sys.stderr)"""
OPENS = "[os.close(file) for file in [os.open('.', 0) for _ in range(600)]]"
FORKS = "os.waitpid(os.fork() or os._exit(0), 0)"


def fuzz(tmp_path, work, kind, most):
    servers = '{"n1": "python3 -S server.py"}'
    options = "faults=['crash'], startup=2, steps=60"
    project = SmallProject(tmp_path, servers, options, server=SERVER.format(work=work))
    done = run_limited(project, kind, most, f"fuzz target.py {QUICK} -n 1")
    return done.returncode, " ".join(done.stdout.split())


@pytest.mark.parametrize(
    ("work", "limit", "named"),
    [
        (ALLOCATES, MEMORY, "`ulimit -d` is 614400"),
        (DROPS_THE_VALUE, MEMORY, "`ulimit -d` is 614400"),
        (OPENS, (resource.RLIMIT_NOFILE, 1024), "`ulimit -n` is 1024"),
    ],
    ids=["exit", "no exit", "files"],
)
def test_a_server_that_meets_a_limit_is_inconclusive(tmp_path, work, limit, named):
    code, said = fuzz(tmp_path, work, *limit)
    assert (code, named in said, "VIOLATED" in said) == (5, True, False), said


@pytest.mark.skipif(os.getuid() == 0, reason="root has no limit on processes")
def test_so_is_one_that_cannot_fork(tmp_path):
    lowers = "import resource; resource.setrlimit(resource.RLIMIT_NPROC, (1, 1))"
    code, said = fuzz(tmp_path, f"{lowers}; {FORKS}", resource.RLIMIT_NPROC, 5000)
    assert (code, "cannot start a thread or a process" in said) == (5, True), said


@pytest.mark.parametrize(
    ("work", "limit", "expected"),
    [
        ("pass", MEMORY, 0),
        ("1 / 0", MEMORY, 1),
        ("raise MemoryError", (resource.RLIMIT_CORE, 0), 1),
    ],
    ids=["correct", "another crash", "no limit"],
)
def test_other_verdicts_stand(tmp_path, work, limit, expected):
    code, said = fuzz(tmp_path, work, *limit)
    assert (code, "ulimit" in said) == (expected, False), said
