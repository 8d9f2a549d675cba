"""Search public bug reports about clients of real servers with plain `demi fuzz`, and their fixed releases.

    python benchmarks/libraries/client_bugs.py [NAME ...] [--seed 1] [--seconds 60] [--fixed] [--minimize]
                                     [--test] [--folder DIR]

Each script in `clients/` states the symptom of one report, and forces no order. Its target is the server
and the script, with the faults `cut` and `crash`. The pinned packages are installed from PyPI, npm or the
Go proxy, and the output of each search is kept in its folder as `screen.txt`. The servers must be installed.

With --test, the scripts that need only a server run under `demi test --with SERVER --faults` instead.
"""

from __future__ import annotations

import argparse
import os
import re
import resource
import shutil
import subprocess
import sys
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

sys.path.append(str(Path(__file__).parents[1]))

from measuring import cpu_seconds_of_tree
from reported_bugs import install

SCRIPTS = Path(__file__).parent.resolve() / "clients"


class Report(NamedTuple):
    server: str
    affected: str
    fixed: str = ""
    options: str = 'faults=["cut", "crash"]'
    script_options: str = ""
    others: tuple[tuple[str, str], ...] = ()
    """The names and commands of further nodes."""
    arguments: str = ""


REPORTS = {
    "ioredis_2193": Report("redis", "ioredis@5.4.1", "ioredis@latest"),
    "ioredis_1718": Report("redis", "ioredis@5.3.0", "ioredis@5.3.1"),
    "node_redis_2632": Report("redis", "redis@4.6.10", "redis@4.6.13"),
    "node_redis_2080": Report("redis", "redis@4.0.6", "redis@4.6.13"),
    "postgres_js_1097": Report("postgres", "postgres@3.4.7"),
    "node_postgres_2642": Report("postgres", "pg@8.7.1 pg-cursor@2.7.1"),
    "redis_py_2665": Report("redis", "redis==4.5.3", "redis==4.5.5"),
    "redis_py_3056": Report("redis", "redis==5.0.1", "redis==5.0.2"),
    # This cannot happen with the `asyncio.wait_for` of Python 3.11, which returns a result that comes late.
    "asyncpg_955": Report("postgres", "asyncpg==0.27.0", "asyncpg==0.30.0"),
    "asyncmy_154": Report("mysql", "asyncmy==0.2.11"),
    # This needs a flush that the client waits for, and so megabytes of unsent data, which the script lacks.
    "nats_py_624": Report(
        "nats", "nats-py==2.6.0", "nats-py==2.11.0", script_options='fatal="InvalidState"'
    ),
    # This script does not expect its server to go away.
    "python_etcd3_1107": Report(
        "etcd", "etcd3==0.12.0 protobuf==3.20.3 tenacity==6.1.0", options=""
    ),
}
EARLIER_REPORTS = {
    "filelock_31": Report("", "filelock==3.0.0", "filelock==3.0.12", options=""),
    "redis_py_3847": Report("redis", "redis==7.1.0", "redis==7.2.0", options=""),
    "ioredis_965": Report("redis", "ioredis@4.14.0", "ioredis@4.17.3", 'faults=["cut"]'),
    "httpcore_1093": Report(
        "",
        "httpcore==1.0.9 anyio==4.9.0",
        options="one_machine=True",
        others=(("web", "python -m http.server"),),
    ),
    "node_postgres_1777": Report(
        "postgres", "pg@8.7.1 pg-pool@2.0.4", "pg@8.7.1 pg-pool@2.0.7", options=""
    ),
    # This needs a proxy that closes the connection of a cancellation before it passes that on.
    "pq_1001": Report(
        "postgres", "github.com/lib/pq@v1.8.0", "github.com/lib/pq@v1.10.9", options=""
    ),
    "distributed_8702": Report(
        "",
        "distributed==2024.6.0",
        "distributed==2024.6.2",
        'faults={"crash": ["worker"]}',
        others=(
            ("scheduler", "python -m distributed.cli.dask_scheduler --no-dashboard"),
            (
                "worker",
                "python -m distributed.cli.dask_worker {scheduler}:8786 --no-nanny --nthreads 1",
            ),
        ),
        arguments=" {scheduler}",
    ),
    "rq_1507": Report(
        "redis",
        "rq==1.9.0 redis==4.6.0",
        "rq==1.10.1 redis==4.6.0",
        options="",
        script_options="within=300",
        others=(("worker", "python -m rq.cli worker"),),
    ),
}
"""The search was changed with these in view, and `REPORTS` were chosen afterwards."""
LATER_REPORTS = {
    "asyncpg_1307": Report("postgres", "asyncpg==0.29.0"),
    "go_redis_2339": Report("redis", "github.com/go-redis/redis/v8@v8.11.5"),
    "ioredis_2197": Report("redis", "ioredis@5.8.2"),
    "node_postgres_2648": Report("postgres", "pg@8.7.1"),
    "node_postgres_3399": Report("postgres", "pg@8.14.0"),
    "node_redis_2205": Report("redis", "redis@4.2.0"),
    "postgres_js_1195": Report("postgres", "postgres@3.4.9"),
    "psycopg_370": Report("postgres", "psycopg[binary]==3.1.4 psycopg-pool==3.1.1"),
    "redis_py_1257": Report("redis", "redis==3.3.11"),
    "redis_py_1573": Report("redis", "redis==3.5.3"),
    "redis_py_3092": Report("redis", "redis==5.0.1"),
    "tedis_63": Report("redis", "tedis@0.1.12"),
}
"""These were chosen after the effects of a connection had been enumerated."""
CORRECT_CLIENTS = {
    "correct_asyncpg": Report("postgres", "asyncpg"),
    "correct_go_redis": Report("redis", "github.com/go-redis/redis/v8@v8.11.5"),
    "correct_ioredis": Report("redis", "ioredis"),
    "correct_node_postgres": Report("postgres", "pg"),
    "correct_node_redis": Report("redis", "redis"),
    "correct_pg8000": Report("postgres", "pg8000"),
    "correct_redis_asyncio": Report("redis", "redis"),
    "correct_redis_pipeline": Report("redis", "redis"),
    "correct_redis_py": Report("redis", "redis"),
    "correct_valkey_py": Report("redis", "valkey"),
}
"""These retry as they should, so they must pass."""
ALL_REPORTS = REPORTS | EARLIER_REPORTS | LATER_REPORTS | CORRECT_CLIENTS
TARGET = """import demi

app = demi.script({command!r}, ready="set up", environment={environment}, {report.script_options})
nodes = {{"db": demi.server({report.server!r})}} if {report.server!r} else {{}}
nodes |= {{name: demi.Server(command, environment={environment}) for name, command in {report.others}}}
target = demi.processes({name!r}, {{**nodes, "app": app}}, {report.options})
"""


def prepare(name: str, packages: str, root: Path) -> tuple[Path, str, dict[str, str]]:
    """Return a folder with the script of a report, its packages and its target; and how to run the script."""
    folder = root / re.sub(r"\W", "_", f"{name} {packages}")
    folder.mkdir(parents=True, exist_ok=True)
    (script,) = SCRIPTS.glob(f"{name}.*")
    shutil.copy(script, folder)
    command, environment = f"node {script.name}", {}
    if script.suffix == ".py":
        command, environment = f"python {script.name}", {"PYTHONPATH": str(install(packages, root))}
    elif script.suffix == ".go":
        command = f"./{name}"
        (folder / "go.mod").write_text(f"module {name}\n")
        for words in (["get", packages], ["build"]) if not (folder / name).exists() else ():
            subprocess.run(["go", *words], cwd=folder, check=True)
    elif not (folder / "node_modules").exists():
        npm = [
            "npm",
            "install",
            "--silent",
            "--no-audit",
            "--no-fund",
            "--ignore-scripts",
            "--prefix",
        ]
        subprocess.run([*npm, folder, *packages.split()], check=True)
    report = ALL_REPORTS[name]
    command += report.arguments
    text = TARGET.format(name=name, command=command, environment=environment, report=report)
    (folder / "target.py").write_text(text)
    return folder, command, environment


def search(name: str, packages: str, options: argparse.Namespace) -> str:
    """Run one search, and return its line of the report."""
    folder, script, variables = prepare(name, packages, options.folder.resolve())
    common = ["--seed", str(options.seed), "-j", "1"]
    if options.test:
        words = [
            "test",
            *common,
            "--with",
            ALL_REPORTS[name].server,
            "--faults",
            "--",
            *script.split(),
        ]
    else:
        words = ["fuzz", "target.py", *common, "--strict"]
        words += [] if options.minimize else ["--no-minimize"]
    command = [sys.executable, "-m", "demi", *words]
    path = os.pathsep.join([os.path.dirname(sys.executable), *os.get_exec_path()])
    environment = {**os.environ, **variables, "PATH": path} if options.test else None
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    with (folder / "screen.txt").open("w") as screen:
        process = subprocess.Popen(
            command, cwd=folder, env=environment, stdout=screen, stderr=screen
        )
        while process.poll() is None and cpu_seconds_of_tree(process.pid) < options.seconds:
            with suppress(subprocess.TimeoutExpired):
                process.wait(1)
        process.terminate()
        process.wait()
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    used = after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime
    text = (folder / "screen.txt").read_text()
    found = re.search(
        r"^(VIOLATED|FLAKY|FAILS|POSSIBLE|error|result|stopped) .*", text, re.MULTILINE
    )
    seed = re.search(r"\bseed \d+(?=, step)", text)
    return f"{found[0] if found else 'no verdict'}; {seed[0] if seed else '-'}; {used:.0f} CPU s"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("names", nargs="*", metavar="NAME", help="default: all reports")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--seconds", type=float, default=60, help="of CPU time for each search")
    parser.add_argument("--fixed", action="store_true", help="search the fixed releases")
    parser.add_argument("--test", action="store_true", help="search with demi test --faults")
    parser.add_argument("--minimize", action="store_true")
    parser.add_argument("--folder", type=Path, default=Path.home() / ".cache" / "demi-reports")
    options = parser.parse_args()
    for name in options.names or ALL_REPORTS:
        if name not in ALL_REPORTS:
            parser.error(f"no report {name!r}; known: {', '.join(ALL_REPORTS)}")
        report = ALL_REPORTS[name]
        packages = report.fixed if options.fixed else report.affected
        if packages and not (options.test and (report.others or not report.server)):
            print(f"{name:19} {packages}: {search(name, packages, options)}", flush=True)


if __name__ == "__main__":
    main()
