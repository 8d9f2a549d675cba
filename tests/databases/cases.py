"""Run `pytest --demi-races` on requests behind many schemas, on servers that the tests start."""

import json
import os
import re
import shutil
import subprocess
import sys
from dataclasses import asdict, dataclass
from pathlib import Path

from scratch_servers import run_client

from demi.core.invariant import Severity
from demi.trace.codec import load

TABLE = "create table {t} (id int primary key, n int); insert into {t} values (1, 5);"
READ, WRITE = "select n from {t}", "update {t} set n = :n - 1"
FOUND, CORRECT = "a lost update", "no race"


@dataclass
class Case:
    """A schema and a request. `{t}` is a table that is named after the case, like its database."""

    schema: str = TABLE
    read: str = READ
    write: tuple[str, ...] = (WRITE,)
    before: tuple[str, ...] = ()
    expected: str = FOUND
    """`FOUND`, `CORRECT`, or a part of the reason for which the request is skipped."""


class Server:
    """A scratch server, through the client of its administrator."""

    def __init__(self, client):
        self.client = client
        self.is_postgres = "-h" in client
        self.socket = (
            client[client.index("-h") + 1]
            if self.is_postgres
            else next(word for word in client if word.startswith("--socket=")).partition("=")[2]
        )

    def ask(self, sql):
        return run_client(self.client, sql if self.is_postgres else f"{sql} //")

    def run(self, sql):
        assert "ERROR" not in (output := self.ask(sql)), output

    def url(self, user):
        if self.is_postgres:
            return f"postgresql+psycopg://{user}@/DATABASE?host={self.socket}"
        return f"mysql+pymysql://{user}@/DATABASE?unix_socket={self.socket}"

    def create(self, name, schema, owner):
        schema = schema.replace("{t}", f"{name}_stock").replace("{owner}", owner)
        if self.is_postgres:
            self.run(
                f"drop database if exists {name}; create database {name} owner {owner};\n"
                f"\\connect {name}\nset role {owner}; {schema}"
            )
        else:
            self.run(
                f"drop database if exists {name}; create database {name}; use {name}; {schema.rstrip(';')}"
            )

    def leftovers(self):
        """Return the names of demi's databases and accounts."""
        names = self.ask(
            "select datname from pg_database; select rolname from pg_roles;"
            if self.is_postgres
            else "show databases; select user from mysql.user; select user from mysql.db"
        )
        assert "ERROR" not in names
        return re.findall(r"demi_scene\w+", names)


def prepare(folder, server, user, cases):
    """Create the databases and the project. Return the arguments of the process that races it."""
    shutil.copytree(Path(__file__).parent / "project", folder, dirs_exist_ok=True)
    described = {}
    for name, case in cases.items():
        server.create(name, case.schema, user)
        described[name] = json.loads(json.dumps(asdict(case)).replace("{t}", f"{name}_stock"))
    (folder / "cases.json").write_text(json.dumps(described))
    (folder / "pytest.ini").write_text("[pytest]\n")
    variables = {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "SERVER_URL": server.url(user)}
    options = "-q -p demi.pytest_plugin -p keep_report --demi-races check_stock.py"
    return {
        "args": [sys.executable, "-m", "pytest", *options.split()],
        "cwd": folder,
        "env": os.environ | variables,
    }


def race(folder, server, user, cases):
    """Race the cases, and assert that each has its expected outcome. Return the reasons of all skips."""
    done = subprocess.run(
        **prepare(folder, server, user, cases), capture_output=True, text=True, check=False
    )
    print(done.stdout, done.stderr)
    assert f"{len(cases)} passed" in done.stdout
    raced, skips = json.loads((folder / "report.json").read_text())
    outcomes = {name: CORRECT if f"POST /{name}" in raced else "not seen" for name in cases}
    for operation, reason in skips:
        expected = cases[name := operation.removeprefix("POST /")].expected
        outcomes[name] = expected if expected in reason else reason
    for trace in map(load, folder.glob("traces/*.jsonl")):
        name = re.search(r"\[(\w+)]", trace.header.config["test"])[1]
        is_lost = (
            trace.violation.severity is Severity.FAILURE
            and "wrong state" in trace.violation.fingerprint
        )
        outcomes[name] = FOUND if is_lost else trace.violation.fingerprint
    wrong = {name: seen for name, seen in outcomes.items() if seen != cases[name].expected}
    assert not wrong, wrong
    assert not server.leftovers()
    return " ".join(reason for _, reason in skips)
