"""The kinds of findings: for each a project with one defect, the command that finds it, and some edits."""

from __future__ import annotations

import json
import os
import shlex
import shutil
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from starter import run_demi

PROJECTS = Path(__file__).parent / "projects"
EXAMPLES = Path(__file__).parents[2] / "examples"
ENVIRONMENT = {
    name: value for name, value in os.environ.items() if not name.startswith(("DEMI_", "PYTEST_"))
} | {
    "PATH": os.pathsep.join([str(Path(sys.executable).parent), os.environ["PATH"]]),
    "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
    "PYTHONDONTWRITEBYTECODE": "1",
}
Edit = tuple[str, str]


@dataclass(frozen=True)
class Column:
    """One kind of finding.

    Attributes:
        project: The folder that is copied, or the template of `demi init`.
        search: The command that finds the defect.
        spelling: Another command that finds the same.
        file: The file with the defect.
        fix: The edit that corrects it.
        rename: An edit that only renames the function with the defect.
        retime: An edit that changes its messages, statements or timing, and fixes nothing.
        second: An edit that adds another defect beside it, if a baseline can tell them apart.
        line: The text of the line that reports name, if demi knows one.
        accept: The command that writes the baseline, if that is not the search.
        build: The command that compiles the project.
    """

    project: Path | str
    search: str
    spelling: str
    file: str
    fix: Edit
    rename: Edit | None = None
    retime: Edit = ("", "")
    second: Edit | None = None
    line: str = ""
    accept: str = ""
    build: str = ""
    needs: tuple[str, ...] = ()


_FLASK = {
    "project": PROJECTS / "flask",
    "file": "app.py",
    "fix": (
        'save("points", query("SELECT points FROM accounts")[0] + 1)',
        'query("UPDATE accounts SET points = points + 1")',
    ),
    "rename": ("def add_point", "def earn"),
    "retime": ('    save("points", ', '    query("SELECT 1")\n    save("points", '),
    "second": (
        'query("UPDATE accounts SET balance = balance - 10")',
        'save("balance", query("SELECT balance FROM accounts")[0] - 10)',
    ),
    "accept": "races --baseline -- pytest -q",
}


def _store(search: str, line: str, seed: int = 1) -> Column:
    """Return the column of one of the targets in `projects/store`."""
    return Column(
        PROJECTS / "store",
        f"{search} --seed {seed} -j 1",
        f"{search} --seed {seed} -j 1 --no-minimize".replace("store.py", "./store.py"),
        "store.c",
        ("strcmp(defect, name) == 0", "0"),
        rename=("save(", "persist("),
        retime=("        sendto(", "        usleep(20000);\n        sendto("),
        line=line,
        build="cc -g store.c -o store",
        needs=("ptrace", "cc"),
    )


COLUMNS = {
    "actors": Column(
        "actor",
        "fuzz my_actor.py --seed 1 -j 1",
        "fuzz ./my_actor.py --seed 1 -j 1 -n unlimited --max-time 10m",
        "my_actor.py",
        ('"add" if self.atomic else "read"', '"add"'),
        rename=('"read"', '"get"'),
        retime=(
            'else:  # ("value", n)',
            'elif sender == "server":\n            ctx.send(ctx.name, msg)\n        else:',
        ),
        line="self.added += 1",
    ),
    "sdn": Column(
        "openflow",
        "fuzz my_openflow.py --seed 1 -j 1",
        "fuzz ./my_openflow.py --seed 1 -j 1 --no-minimize",
        "my_openflow_program.py",
        ("if cfg.CONF.forgets", "if True"),
        retime=(
            "        macs[frame.src] = port\n",
            "        macs[frame.src] = port\n        self.ask(datapath)\n",
        ),
        line="self.install(datapath, 1, match, out)",
    ),
    "cluster": Column(
        "cluster",
        "fuzz my_cluster.py --seed 2 -j 1",
        "fuzz ./my_cluster.py --seed 2 -j 1 --no-minimize",
        "my_cluster_program.py",
        ('sys.argv[-1] in ("resend", "resend=true")', "True"),
        retime=(
            "        try:\n",
            "        time.sleep(0.3)\n        print(len(batch), flush=True)\n        try:\n",
        ),
        line="create_connection",
        needs=("ptrace",),
    ),
    "point-kill": _store("explore store.py:kill", "while (rename"),
    "point-error": _store("explore store.py:error", "write(file"),
    "scenario": _store("fuzz store.py:scenario --scenario restart", "values[0] = 0"),
    # Seed 1 is a relay, whose restart follows a kill. The lead is then the call of that kill.
    "state": _store("fuzz store.py:state", "format = 2", seed=2),
    "background": _store("fuzz store.py:background", "values[0] = 0"),
    "test-python": Column(
        PROJECTS / "python",
        "test --seed 1 -j 1 -n 60 --no-delays -- pytest",
        "test --seed 1 -j 1 -n 60 --no-delays -- python -m pytest -q test_counts.py",
        "test_counts.py",
        (
            '    seen = read("first")\n    write("first", seen + 1)\n    with lock:\n',
            '    with lock:\n        counts["first"] += 1\n',
        ),
        rename=("bump", "add"),
        retime=('    seen = read("first")', '    read("first")\n    seen = read("first")'),
        second=("with lock:", "if lock:"),
        needs=("ptrace",),
    ),
    "test-c": Column(
        PROJECTS / "c",
        "test --seed 1 -j 1 -n 60 --no-delays -- ./count",
        "test --seed 2 -j 1 -n unlimited --max-time 10m --no-delays -- ./count",
        "count.c",
        ("first = seen + 1;", "__sync_fetch_and_add(&first, 1);"),
        rename=("count", "add"),
        retime=(
            "first = seen + 1;",
            "for (volatile int i = 0; i < 3; i++) {}\n    first = seen + 1;",
        ),
        second=("__sync_fetch_and_add(&second, 1);", "seen = second;\n    second = seen + 1;"),
        line="first = seen + 1;",
        build="cc -g -pthread count.c -o count",
        needs=("ptrace", "cc"),
    ),
    "races-pytest": Column(
        search="races -- pytest -q",
        spelling="races -- python -m pytest test_app.py",
        line="UPDATE accounts SET {column}",
        **_FLASK,
    ),
    "races-django": Column(
        PROJECTS / "django",
        "races -- python manage.py test",
        "races -- python manage.py test shop -v 0",
        "shop/views.py",
        ('product.save(update_fields=["views"])', 'Product.objects.update(views=F("views") + 1)'),
        rename=("show", "view"),
        retime=("product.save(update", "Product.objects.count()\n    product.save(update"),
        second=(
            'Product.objects.filter(pk=key).update(sold=F("sold") + 1)',
            "product = Product.objects.get(pk=key)\n    product.sold += 1\n    product.save()",
        ),
    ),
    "races-node": Column(
        EXAMPLES / "node_wallet",
        "races -- node check.js",
        "races --with postgres -- node ./check.js",
        "app.js",
        ("${balance - 10}", "balance - 10"),
        rename=("withdraw", "takeOut"),
        retime=("response.end();", 'await query("SELECT 1");\n  response.end();'),
        second=(
            "response.end();",
            'if (balance == 90) await query("INSERT INTO wallets VALUES (2, 0)");\n  response.end();',
        ),
        line="UPDATE wallets",
        needs=("node", "postgres"),
    ),
    "fuzz-in-process": Column(
        search="fuzz app:app --seed 1 -j 1 -n 40", spelling="races -- pytest -q", **_FLASK
    ),
    "fuzz-processes": Column(
        search="fuzz 'flask --app app run --port 8000' -j 1 -n 12",
        spelling="races -- pytest -q",
        needs=("ptrace",),
        **_FLASK,
    ),
}


SERVICES = Column(
    "asyncio",
    "fuzz my_asyncio.py --seed 1 -j 1",
    "",
    "my_asyncio.py",
    ("if locked else", "if True else"),
    retime=(
        'writer.write(b"yes\\n")',
        'await asyncio.sleep(0.5)\n            writer.write(b"granted\\n")',
    ),
)
"""It shares the engine of `actors`, and so has only the row in which its messages matter."""


@dataclass(frozen=True)
class Answer:
    """The exit code and the JSON lines of a command."""

    code: int
    messages: list[dict[str, Any]]
    errors: str

    def of(self, *types: str) -> list[dict[str, Any]]:
        return [message for message in self.messages if message["type"] in types]

    @property
    def findings(self) -> list[dict[str, Any]]:
        return self.of("violation", "advisory", "flaky", "unsaved")

    @property
    def number(self) -> int:
        """The number of the only finding."""
        (finding,) = self.findings
        return finding["id"] if finding["type"] == "flaky" else finding["finding"]["id"]

    @property
    def commands(self) -> list[str]:
        """Every suggested command."""
        return [*dict.fromkeys(line for one in self.messages for line in one.get("next", ()))]


class Project:
    """A copy of a column's project."""

    def __init__(self, column: Column, folder: Path) -> None:
        self.column = column
        self.folder = folder
        if isinstance(column.project, str):
            assert self.demi(f"init {column.project}").code == 0
        else:
            shutil.copytree(column.project, folder, dirs_exist_ok=True)
        self._build()

    def _build(self) -> None:
        if self.column.build:
            subprocess.run(shlex.split(self.column.build), cwd=self.folder, check=True)

    def demi(self, line: str, **variables: str) -> Answer:
        done = run_demi(["--json", *shlex.split(line)], self.folder, ENVIRONMENT | variables)
        assert "internal error" not in done.stdout, done.stdout + done.stderr
        messages = [json.loads(row) for row in done.stdout.splitlines()]
        return Answer(done.returncode, messages, done.stderr)

    def search(self, options: str = "", **variables: str) -> Answer:
        command, _, rest = self.column.search.partition(" ")
        return self.demi(f"{command} {options} {rest}", **variables)

    def find(self, options: str = "") -> Answer:
        """Search for a promise that does not need the finding minimized. The first row has it minimized."""
        is_optional = self.column.search.startswith(("fuzz", "explore"))
        return self.search(f"{options} --no-minimize" if is_optional else options)

    @property
    def source(self) -> str:
        return (self.folder / self.column.file).read_text()

    def edit(self, edit: Edit) -> None:
        assert edit[0] in self.source
        (self.folder / self.column.file).write_text(self.source.replace(*edit))
        self._build()

    def move_lines(self) -> None:
        """Add lines above the defect."""
        self.edit((self.source, "\n\n" + self.source))

    def pytest(self, file: str) -> int:
        done = run_demi(
            ["-q", "-p", "no:cacheprovider", file], self.folder, ENVIRONMENT, module="pytest"
        )
        return done.returncode
