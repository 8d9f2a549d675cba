"""No file that demi writes holds the value of a secret variable, and a trace replays with another value."""

from __future__ import annotations

import base64
import contextlib
import json
import os
import re
import subprocess
import sys
import zlib
from collections.abc import Iterator
from pathlib import Path

import pytest
from starter import run_demi

from demi.core.redaction import Secrets
from demi.export.native.real_values import fill_files, fill_plan
from demi.export.registry import FORMATS
from demi.webapp.scenes.runners import STORED_RUNNERS, Runner, remember_runners, stored_runner

MARK = "m4rk3d"
SHELL = {
    "STORE_TOKEN": f"{MARK}-in-the-shell-{MARK}-longer-than-the-label-of-a-message",
    "STORE_URL": f"store://ann:{MARK}-url@n1",
}
OTHER_SHELL = {"STORE_TOKEN": "another-value-1", "STORE_URL": "store://ann:and-another-one-2@n1"}

SERVER = """
import os, socket
print("connecting with", os.environ["DB_PASSWORD"], os.environ["SIGNING_KEY"], flush=True)
values = []
listener = socket.create_server(("", 7000))
while True:
    connection, _ = listener.accept()
    with connection:
        token, _, _, *added = connection.makefile().readline().split() or ["", "", ""]
        if token == os.environ["STORE_TOKEN"]:
            values += added
            connection.sendall(f"ok {' '.join(values)}\\n".encode())
"""
CLUSTER = f"""
import base64, os, socket
import demi

TOKEN = os.environ["STORE_TOKEN"]
URL = os.environ["STORE_URL"]

def ask(host, request):
    basic = base64.b64encode(f"ann:{{TOKEN}}".encode()).decode()
    with socket.create_connection((host, 7000)) as connection:
        connection.sendall(f"{{TOKEN}} {{basic}} {{URL}} {{request}}\\n".encode())
        status, *values = connection.makefile().readline().split()
        return values

def add(host, value):
    ask(host, value)

def read(host):
    return ask(host, "")

server = demi.Server(
    "SIGNING_KEY={MARK}-command python3 -S server.py",
    environment={{"STORE_TOKEN": TOKEN, "DB_PASSWORD": "{MARK}-literal"}},
    files={{"store.conf": f"token = {{TOKEN}}"}},
    folder="data",
)
target = demi.replicated("tokens", {{"n1": server}}, add=add, read=read, faults=["crash"], recovery=6)
"""
ACTORS = """
import os
import demi

class Gate(demi.Node):
    def __init__(self, token):
        self.token = token
        self.seen = []

    def on_message(self, ctx, sender, message):
        if message == ("login", self.token):
            ctx.send("b", f"{self.token} is in")
        else:
            self.seen.append(message)

target = demi.actors("gate", {"a": Gate, "b": Gate}, settings={"token": os.environ["STORE_TOKEN"]})

@target.input("a", given=[os.environ["STORE_TOKEN"]])
def login(given):
    return "login", given

@target.invariant
def nobody_enters(view):
    return f"b has seen {view['b'].seen}" if view["b"].seen else None
"""
FLAKY = """
import os, threading

def test_key():
    seen = []
    thread = threading.Thread(target=lambda: seen.append(os.environ["STORE_TOKEN"]))
    thread.start()
    seen.append(os.environ["STORE_URL"])
    thread.join()
    print(seen)
    assert seen[0] == os.environ["STORE_TOKEN"]
"""


def unpack(data: bytes, depth: int = 3) -> Iterator[bytes]:
    """Yield some bytes, and all that they hold in Base64, in hexadecimal or compressed."""
    yield data
    inner = []
    for run in set(re.findall(rb"[A-Za-z0-9+/]{12,}", data)) if depth else ():
        inner += [base64.b64decode(run[at:][: (len(run) - at) // 4 * 4]) for at in range(4)]
    for run in set(re.findall(rb"(?:[0-9a-f]{2}){6,}", data)) if depth else ():
        inner.append(bytes.fromhex(run.decode()))
    for window in (31, 15, -15):
        with contextlib.suppress(zlib.error):
            inner.append(zlib.decompressobj(window).decompress(data))
    for part in filter(None, inner) if depth else ():
        yield from unpack(part, depth - 1)


def is_marked(data: bytes) -> bool:
    return any(MARK.encode() in part for part in unpack(data))


class Project:
    def __init__(self, folder: Path, files: dict[str, str]) -> None:
        self.folder = folder
        self.own = {folder / name for name in files}
        for name, text in {**files, "pyproject.toml": ""}.items():
            (folder / name).parent.mkdir(exist_ok=True)
            (folder / name).write_text(text, "utf-8")

    def run(self, *words: object, shell=SHELL, codes=(0, 1)) -> str:
        done = run_demi([*map(str, words)], self.folder, {**os.environ, **shell})
        text = done.stdout + done.stderr
        assert done.returncode in codes and MARK not in text, (words, text)
        return text

    def write_everything(self) -> None:
        """Run each command that makes a file of the first finding, if possible without the secrets."""
        for form in FORMATS:
            self.run("export", 1, "--to", form, "-o", f"export.{form}", shell={})
        self.run("report", 1, "-o", "report.md", shell={})
        self.run("diff", 1, 1, "-o", "diff.html", shell={})
        self.run("import", "export.otlp", "-o", "imported.jsonl", shell={})

    def list_leaks(self) -> list[str]:
        files = (path for path in self.folder.rglob("*") if path.is_file() and path not in self.own)
        written = [path for path in files if "__pycache__" not in path.parts]
        assert written
        ours = (path for path in written if "lib" not in path.relative_to(self.folder).parts)
        return [str(path.relative_to(self.folder)) for path in ours if is_marked(path.read_bytes())]


def test_the_search_for_the_mark_looks_into_compressed_and_encoded_parts() -> None:
    packed = base64.b64encode(zlib.compress(b"text " * 9 + base64.b64encode(b"a:m4rk3d-value-1")))
    assert is_marked(b'<script>"' + packed + b'"') and is_marked(MARK.encode().hex().encode())
    assert not is_marked(base64.b64encode(zlib.compress(b"nothing of the kind")))


@pytest.mark.slow
@pytest.mark.needs("ptrace")
def test_no_file_of_a_cluster_holds_a_secret(tmp_path: Path, monkeypatch) -> None:
    files = {"target.py": CLUSTER, "server.py": SERVER, "data/.env": f"A={MARK}", "data/a.txt": ""}
    project = Project(tmp_path, files)
    project.run("fuzz", "target.py", "--seed", 1, "-j", 1, "--no-minimize", codes=[1])
    project.write_everything()
    project.run("export", 1, "--to", "scenario", "-o", "scenario.py")
    project.run("replay", 1, shell=OTHER_SHELL, codes=[1])
    exported = json.loads(
        project.run("-q", "--json", "export", 1, "--to", "native", "-o", "native").splitlines()[0]
    )
    assert "n1/.env" in exported["left_out"] and "n1/a.txt" in exported["copied"]
    assert "REDACTED_STORE_TOKEN" in exported["stand_ins"]
    assert "n1/server.py" in (tmp_path / "native/README.md").read_text("utf-8")
    assert not project.list_leaks()
    monkeypatch.setenv("REDACTED_STORE_TOKEN", 'a "real" one')
    plan = fill_plan(json.loads((tmp_path / "native/plan.json").read_bytes()))
    fill_files(plan, tmp_path / "native/nodes", ["n1"])
    assert plan["nodes"]["n1"]["environment"]["STORE_TOKEN"] == 'a "real" one'
    assert (tmp_path / "native/nodes/n1/store.conf").read_text("utf-8") == 'token = a "real" one'


@pytest.mark.slow
def test_settings_and_inputs_get_the_value_of_the_replay(tmp_path: Path) -> None:
    project = Project(tmp_path, {"gate.py": ACTORS})
    project.run("fuzz", "gate.py", "--seed", 1, "-j", 1, codes=[1])
    project.write_everything()
    project.run("minimize", 1, "--emit-test", "test_found.py", "-o", "small.jsonl.gz")
    project.run("run", "gate.py", "--seed", 1, "--set", f"token={SHELL['STORE_TOKEN']}")
    project.run("explore", "gate.py", "--max-executions", 1, "--resume", "orders", codes=[0, 1, 5])
    project.run("what-if", 1, "ext:crash(a)#1", "--at", 2, "-o", "changed.jsonl")
    project.run("why", 1)
    project.run("again", 1, codes=[1])
    assert not project.list_leaks()
    for words in (["replay"], ["replay", "--lenient"], ["again"]):
        project.run(*words, 1, shell=OTHER_SHELL, codes=[1])
    assert "lacks the values of STORE_TOKEN" in project.run(
        "replay", 1, shell={"STORE_TOKEN": "a"}, codes=[4]
    )


@pytest.mark.slow
@pytest.mark.parametrize(
    ("setting", "variable"),
    [
        (f"login=ann:{MARK}-typed-1", "LOGIN_ANN_PASSWORD"),
        (f"header=Authorization: Bearer {MARK}-typed-1", "HEADER_AUTHORIZATION_SECRET"),
    ],
    ids=["login", "header"],
)
def test_a_typed_secret_stays_with_its_user(tmp_path: Path, setting: str, variable: str) -> None:
    source = ACTORS.replace("settings={", 'settings={"login": "", "header": "", ')
    (tmp_path / "project").mkdir()
    project = Project(tmp_path / "project", {"gate.py": source})
    shell = {**SHELL, "XDG_CACHE_HOME": str(tmp_path / "cache")}
    project.run("fuzz", "gate.py", "--seed", 1, "-j", 1, "--set", setting, shell=shell, codes=[1])
    assert not project.list_leaks()
    trace = next((project.folder / "traces").glob("*.min.jsonl"))
    assert f"REDACTED_{variable}" in trace.read_text("utf-8")
    assert (tmp_path / "cache/demi/typed").stat().st_mode & 0o077 == 0
    restore = f"from demi.core.redaction import *; print(gather_secrets().values['{variable}'])"
    later = subprocess.check_output(
        [sys.executable, "-c", restore], cwd=trace.parent, env={**os.environ, **shell}, text=True
    )
    assert later == f"{MARK}-typed-1\n"


@pytest.mark.slow
@pytest.mark.needs("ptrace")
def test_no_file_of_a_flaky_test_holds_a_secret(tmp_path: Path) -> None:
    project = Project(tmp_path, {"test_key.py": FLAKY})
    project.run("test", "--seed", 1, "--", "pytest", "test_key.py", codes=[1])
    project.run("export", 1, "--to", "html", "-o", "page.html", shell={})
    project.run("replay", 1, shell=OTHER_SHELL, codes=[1])
    assert not project.list_leaks()


@pytest.mark.slow
@pytest.mark.needs("node", "postgres")
def test_no_file_of_a_race_holds_a_secret(tmp_path: Path) -> None:
    example = Path(__file__).parents[2] / "examples/node_wallet"
    project = Project(
        tmp_path, {path.name: path.read_text("utf-8") for path in example.glob("*.js")}
    )
    variable = f"KEY={SHELL['STORE_TOKEN']}"
    project.run("races", "--env", variable, "--", "node", "check.js", SHELL["STORE_URL"], codes=[1])
    project.run("replay", 1, shell=OTHER_SHELL, codes=[1])
    assert not project.list_leaks()


@pytest.mark.slow
@pytest.mark.parametrize("word", ["a", "login", "nobody", "message", "123456"])
def test_a_short_or_common_secret_changes_no_trace(tmp_path: Path, word: str) -> None:
    project = Project(tmp_path, {"gate.py": ACTORS})
    shell = {"STORE_TOKEN": "x"}
    for folder, further in (("plain", {}), ("secret", {"DB_PASSWORD": word})):
        project.run("run", "gate.py", "--seed", 1, "--out", folder, shell=shell | further)
    (plain,), (secret,) = (tmp_path / "plain").iterdir(), (tmp_path / "secret").iterdir()
    assert plain.read_bytes() == secret.read_bytes()


@pytest.mark.parametrize(
    ("text", "redacted"),
    [
        ("replication has stopped", "replication has stopped"),
        ("password=replication", "password=***"),
        ("db://ann:replication@db", "db://ann:***@db"),
        ("assert 'tok-123456789...6789-abcdef' == 1", "assert '***...***' == 1"),
        ("a>b:tok-123456789#1", "a>b:***#1"),
        ("tok-123456 is another", "tok-123456 is another"),
    ],
)
def test_words_and_cut_secrets(text: str, redacted: str) -> None:
    secrets = Secrets({"A_PASSWORD": "replication", "A_TOKEN": "tok-123456789-123456789-abcdef"})
    assert secrets.masks.text(text) == redacted


def test_a_stored_runner_gets_the_secret_of_the_replay(tmp_path: Path, monkeypatch) -> None:
    def make_runner(folder: str, shell: dict[str, str]) -> Runner:
        token = shell["STORE_TOKEN"]
        monkeypatch.setenv("STORE_TOKEN", token)
        return Runner("unittest", (sys.executable, f"--login={token}"), folder, {"COPY": token})

    remember_runners(tmp_path, ["shop.Test.test_pay"], [make_runner(str(tmp_path), SHELL)])
    assert not is_marked((tmp_path / STORED_RUNNERS).read_bytes())
    expected = make_runner(".", OTHER_SHELL)
    assert stored_runner(tmp_path, "shop.Test.test_pay") == expected
