"""A project with the three servers of `fuzzer/incidents/project`, for tests that use the command line."""

import json
import os
import shlex
import shutil
import sys
import textwrap
from pathlib import Path

from printed_steps import check_printed_steps
from starter import run_demi

SOURCES = Path(__file__).parent / "fuzzer" / "incidents" / "project"
ENVIRONMENT = {
    name: value for name, value in os.environ.items() if not name.startswith(("DEMI_", "PYTEST_"))
} | {
    "PATH": os.pathsep.join([str(Path(sys.executable).parent), os.environ["PATH"]]),
    "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
    "PYTHONDONTWRITEBYTECODE": "1",
}
COMMAND = "python3 -S store.py defects {%s} {n1} {n2} {n3}"
SERVERS = {name: COMMAND % name for name in ("n1", "n2", "n3")}


class SmallCluster:
    """`code` and `messages` are those of the last command."""

    def __init__(self, folder):
        self.folder = folder
        for name in "store.py", "operations.py":
            shutil.copy(SOURCES / name, folder)

    def plant(self, defects):
        (self.folder / "defects").write_text(defects)

    def write_target(self, defects="", body="", order=tuple(SERVERS), **given):
        """An option that is a string is the source of its value, in which `ops` has the operations."""
        options = {
            "add": "ops.add",
            "read": "ops.read",
            "faults": ["crash"],
            "recovery": 10,
            **given,
        }
        options = {"period": 2, "timeout": 1, **options}
        arguments = ", ".join(f"{name}={value}" for name, value in options.items())
        servers = {name: SERVERS[name] for name in order}
        (self.folder / "target.py").write_text(
            "import demi\nimport operations as ops\n"
            f"target = demi.replicated('store', {servers}, {arguments})\n{textwrap.dedent(body)}"
        )
        self.plant(defects)

    def demi(self, line):
        done = run_demi(["--json", *shlex.split(line)], self.folder, ENVIRONMENT)
        self.text = done.stdout + done.stderr
        assert "internal error" not in self.text, self.text
        self.messages = [json.loads(row) for row in done.stdout.splitlines()]
        print(line, self.text[-3000:])  # for the report of a failing test
        check_printed_steps(self.messages, self.folder, ENVIRONMENT, run_demi)
        return done.returncode

    def fuzz(self, options="-n 1 --no-minimize", target="target.py"):
        return self.demi(f"fuzz {target} --seed 0 -j 1 {options}")

    def last(self, kind):
        return [message for message in self.messages if message["type"] == kind][-1]

    def pytest(self, file):
        words = ["-q", "-p", "no:cacheprovider", "-p", "demi.pytest_plugin", file]
        done = run_demi(words, self.folder, ENVIRONMENT, module="pytest")
        self.text = done.stdout
        print(done.stdout)
        return done.returncode
