"""`demi races -- COMMAND` on small services in Node and Go, as a user runs it."""

from __future__ import annotations

import json
import os
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
import venv
from contextlib import closing, contextmanager
from pathlib import Path
from urllib.request import Request, urlopen

import psutil
import pytest
from imitations import like_docker, macos_environment
from scratch_servers import run_client, scratch_server
from starter import run_python

from demi.confinement.child import available_enforcement
from demi.core.errors import UsageError
from demi.engine.suites.python_runners import make_runnable, with_races

HERE = Path(__file__).parent
EXAMPLES = HERE.parents[2] / "examples"
DEMI = [sys.executable, "-m", "demi", "--json"]
TIMEOUT = 900
CONSENT = "--allow-escape", "socket"
pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(
        not available_enforcement().supervised, reason="connections cannot be supervised"
    ),
]
on_node = pytest.mark.needs("node", "postgres")


@pytest.fixture
def shop(tmp_path):
    shutil.copytree(HERE / "node_shop", tmp_path, dirs_exist_ok=True)
    shutil.copy(EXAMPLES / "node_wallet/database.js", tmp_path)
    return tmp_path


def demi(folder, *arguments, wrap=list, env=None):
    """Return the summary, the headlines of the failures, and all messages."""
    program, *words = wrap([*DEMI, *map(str, arguments)])
    return read(run_python(words, folder, env or os.environ, program).stdout)


def read(output):
    lines = [json.loads(line) for line in output.splitlines()]
    groups = [line["group"] for line in lines if line["type"] == "violation"]
    return (
        lines[-1],
        sorted(group.removeprefix("Serial/").rpartition(":")[0] for group in groups),
        lines,
    )


def check(folder, *tests, options=(), **rest):
    return demi(folder, "races", *options, "--", "node", "check.js", *tests, **rest)


def free_port():
    with closing(socket.create_server(("127.0.0.1", 0))) as listener:
        return listener.getsockname()[1]


@contextmanager
def running(command, **options):
    with subprocess.Popen(command, text=True, **options) as process:
        try:
            yield process
        finally:
            process.kill()


@on_node
def test_races_are_named_by_their_lines_and_outside_state_is_skipped(shop):
    summary, found, _ = check(shop, "withdraw", "locked", "register", "charge", "folder", "cached")
    assert found == [
        "error: UniqueViolation in register",
        "wrong state: outgoing POST payments.invalid in charge",
        "wrong state: table wallets in withdraw",
    ]
    assert (summary["exit"], summary["command_exit"]) == (1, 0)
    assert summary["skipped"].keys() == {"POST /folder", "POST /cached"}
    assert "POST /locked" in summary["raced"]


@on_node
def test_a_finding_is_replayed_exported_and_checked_again(shop):
    check(shop, "withdraw")
    assert demi(shop, "replay", 1)[0]["exit"] == 1
    assert demi(shop, "export", 1, "--to", "sarif", "-o", "found.sarif")[0]["exit"] == 0
    assert len(json.loads((shop / "found.sarif").read_text())["runs"][0]["results"]) == 1
    assert demi(shop, "again")[0]["still"] == 1
    app = shop / "app.js"
    app.write_text(app.read_text().replace("${balance - 10}", "balance - 10"))
    assert demi(shop, "again")[0]["gone"] == 1
    shutil.rmtree(shop / ".demi/commands")
    assert demi(shop, "replay", 1)[0]["exit"] == 2


@on_node
@pytest.mark.parametrize(("test", "codes"), [("mail", (0, 0)), ("failing", (1, 1))])
def test_the_verdict_on_the_tests_is_that_of_a_run_without_racing(shop, test, codes):
    summary, _, lines = check(shop, test)
    assert (summary["exit"], summary["command_exit"]) == codes
    assert len(summary["raced"]) == [line.get("about") for line in lines].count("again") == 1


@on_node
@pytest.mark.parametrize(
    ("command", "word"),
    [
        (["node", "check.js", "wrapped"], "use_transactional_tests"),
        (["node", "check.js", "alter"], "alters or drops a table"),
        (["node", "check.js", "silent"], "HTTP_PROXY"),
        (["true"], "DATABASE_URL"),
    ],
)
def test_what_cannot_be_raced_is_inconclusive_and_says_what_to_change(shop, command, word):
    summary, _, _ = demi(shop, "races", "--", *command)
    assert (summary["exit"], summary["command_exit"]) == (5, 0)
    assert word in summary["why"] + summary["remedy"]


@pytest.mark.needs("redis")
def test_a_command_that_crashes_at_its_start_is_told_so(tmp_path):
    summary, _, _ = demi(tmp_path, "races", "--with", "redis", "--", "sh", "-c", "exit 7")
    assert (summary["exit"], summary["command_exit"]) == (5, 7)
    assert "exit code 7" in summary["why"] and "HTTP_PROXY" not in summary["remedy"]


@pytest.mark.needs("redis")
def test_a_wrapper_without_a_known_runner_is_told_so(tmp_path):
    (tmp_path / "pyproject.toml").touch()
    summary, _, _ = demi(tmp_path, "races", "--with", "redis", "--", "sh", "-c", "true")
    assert (summary["exit"], "neither pytest nor Django" in summary["why"]) == (5, True)
    assert "with pytest" in summary["remedy"]


@pytest.mark.needs("mariadb")
def test_a_mysql_database_exists_when_it_is_selected_after_the_login(tmp_path):
    client = (
        "import os, pymysql;"
        " pymysql.connect(host='127.0.0.1', port=int(os.environ['DB_PORT'])).select_db('mart')"
    )
    summary, _, _ = demi(tmp_path, "races", "--with", "mysql", "--", sys.executable, "-c", client)
    assert summary["command_exit"] == 0


@on_node
def test_a_server_outside_the_command_is_out_of_reach(shop):
    with closing(socket.create_server(("127.0.0.1", 0))) as outside:
        address = f"127.0.0.1:{outside.getsockname()[1]}"
        summary, _, lines = check(
            shop, "withdraw", options=("--env", f"DATABASE_URL=postgres://ann@{address}/shop")
        )
        outside.setblocking(False)
        with pytest.raises(BlockingIOError):
            outside.accept()
    assert summary["exit"] == 5
    assert any(address in line.get("text", "") for line in lines)


@pytest.mark.needs("redis")
def test_the_proxy_does_not_lead_to_a_server_outside_the_command(tmp_path):
    with closing(socket.create_server(("127.0.0.1", 0))) as outside:
        url = f"http://127.0.0.1:{outside.getsockname()[1]}/charges"
        client = f"from urllib.request import urlopen; urlopen({url!r}, b'', 60)"
        summary, _, _ = demi(
            tmp_path, "races", "--with", "redis", "--", sys.executable, "-c", client
        )
        outside.setblocking(False)
        with pytest.raises(BlockingIOError):
            outside.accept()
    assert (summary["exit"], summary["command_exit"]) == (5, 0)


@on_node
@pytest.mark.parametrize("platform", ["docker", "macos"])
def test_on_other_platforms(shop, platform):
    if platform == "docker":
        summary, found, _ = check(shop, "withdraw", wrap=like_docker)
    else:
        assert check(shop, "withdraw", env=macos_environment())[0]["exit"] == 2
        summary, found, _ = check(shop, "withdraw", options=CONSENT, env=macos_environment())
    assert (summary["command_exit"], found) == (0, ["wrong state: table wallets in withdraw"])


@on_node
@pytest.mark.parametrize(
    ("number", "code"), [(signal.SIGINT, 1), (signal.SIGKILL, -signal.SIGKILL)]
)
def test_nothing_remains_after_a_signal(shop, number, code):
    # The server's own user must be able to enter it, which pytest's folders do not allow.
    with tempfile.TemporaryDirectory() as scratch:
        os.chmod(scratch, 0o755)
        command = [*DEMI, "races", "--", "node", "check.js", "forever"]
        env = os.environ | {"TMPDIR": scratch}
        with running(
            command, cwd=shop, env=env, stdout=subprocess.PIPE, stderr=subprocess.PIPE
        ) as process:
            assert "waiting\n" in iter(process.stderr.readline, "")
            children = psutil.Process(process.pid).children(recursive=True)
            # Node.js calls its first thread, and with it the process, `node-MainThread`.
            names = {child.name().removesuffix("-MainThread") for child in children}
            assert {"postgres", "node"} <= names
            for child in children:  # as `pkill demi` does
                if number == signal.SIGINT and child.cmdline() == command:
                    child.terminate()
            process.send_signal(number)
            assert process.wait(TIMEOUT) == code

        def remains():
            alive = [
                one for one in children if one.is_running() and one.status() != psutil.STATUS_ZOMBIE
            ]
            return alive + [path for path in Path(scratch).iterdir() if "images" not in path.name]

        for _ in range(1200):
            try:
                if not remains():
                    break
            except psutil.NoSuchProcess:
                continue
            time.sleep(0.1)
        assert remains() == []


@on_node
def test_a_copy_leaves_the_original_as_it_is(shop):
    with scratch_server("postgres") as client:
        run_client(client, "create table wallets as select 1 as id, 7 as balance;")
        url = f"postgres://ann@{client[client.index('-h') + 1].replace('/', '%2F')}/shop"
        summary, found, _ = check(shop, "withdraw", options=("--copy", url))
        assert (summary["command_exit"], found) == (0, ["wrong state: table wallets in withdraw"])
        assert run_client(client, "select balance from wallets;") == "7"
        assert run_client(client, "select count(*) from pg_database where datname ~ 'demi';") == "0"


SERVE = """
const { query } = require("./database");
query("CREATE TABLE wallets AS SELECT 1 AS id, 100 AS balance")
  .then(() => require("./app").server.listen(%d));
"""


@on_node
def test_demi_starts_the_server_for_a_client_that_obeys_the_proxy_variable(shop):
    port = free_port()
    (shop / "serve.js").write_text(SERVE % port)
    client = f"from urllib.request import urlopen; urlopen('http://localhost:{port}/withdraw', b'')"
    options = "--start", "node serve.js", "--server", port
    summary, found, _ = demi(shop, "races", *options, "--", sys.executable, "-c", client)
    assert (summary["command_exit"], found) == (0, ["wrong state: table wallets in withdraw"])


@on_node
def test_the_user_starts_the_server_and_sends_the_requests(shop):
    port = free_port()
    assert demi(shop, "races", "--server", port)[0]["exit"] == 2
    with running(
        [*DEMI, "races", "--server", str(port), *CONSENT], cwd=shop, stdout=subprocess.PIPE
    ) as process:
        database, _, proxy = (
            json.loads(process.stdout.readline())["text"].split()[0] for _ in range(3)
        )
        serve = ["node", "-e", (SERVE % port) + "setTimeout(() => {}, 900000)"]
        with running(serve, cwd=shop, env=os.environ | {"DATABASE_URL": database}):
            assert urlopen(Request(f"{proxy}/withdraw", b""), timeout=TIMEOUT).status == 200
            process.send_signal(signal.SIGINT)
            summary, _, lines = read(process.communicate(timeout=TIMEOUT)[0])
    assert (summary["exit"], lines[-2]["group"]) == (
        1,
        "Serial/wrong state: table wallets in POST /withdraw",
    )


@pytest.mark.needs("install", "node", "mariadb", "redis")
def test_supertest_and_real_drivers(tmp_path):
    shutil.copy(HERE / "real_drivers.js", tmp_path / "app.js")
    (tmp_path / "package.json").write_text("{}")
    install = ["npm", "install", "--no-audit", "express@5", "ioredis@5", "mysql2@3", "supertest@7"]
    subprocess.run(install, cwd=tmp_path, check=True, timeout=TIMEOUT)
    summary, found, _ = demi(tmp_path, "races", "--", "node", "app.js")
    assert found == ["wrong state: table stock in buy", "wrong state: table views in count"]
    assert (summary["command_exit"], len(summary["raced"])) == (0, 3)


@on_node
@pytest.mark.slow
def test_a_baseline_accepts_what_has_been_found(shop):
    assert check(shop, "withdraw", options=("--baseline",))[0]["exit"] == 0
    assert check(shop, "withdraw")[0]["exit"] == 0
    assert check(shop, "withdraw", "register")[0]["exit"] == 1


@pytest.mark.needs("go", "redis")
def test_go_with_fixed_addresses_and_a_client_that_obeys_no_variable(tmp_path):
    shutil.copytree(HERE / "go_shop", tmp_path, dirs_exist_ok=True)
    command = "go", "test", "-vet=off", "-count=1", "./..."
    summary, _, lines = demi(tmp_path, "races", "--with", "redis", "--", *command)
    assert [line["group"] for line in lines if line["type"] == "violation"] == [
        "Serial/wrong state: table redis.seats in POST /book"
    ]
    assert (summary["command_exit"], summary["raced"]) == (0, ["POST /book", "POST /visit"])


def environment_without_demi(folder):
    venv.create(folder / ".other")
    script = folder / ".other/bin/pytest"
    script.write_text(f"#!{script.with_name('python')}\nraise SystemExit(4)\n")
    script.chmod(0o755)
    return script.parent


@pytest.mark.parametrize("runner", [["pytest"], ["python", "manage.py", "test"]])
def test_an_environment_that_is_named_and_lacks_demi_is_not_replaced(tmp_path, monkeypatch, runner):
    folder = environment_without_demi(tmp_path)
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("PYTHONPATH", raising=False)
    with pytest.raises(UsageError) as raised:
        make_runnable(with_races([str(folder / runner[0]), *runner[1:]], []))
    assert raised.value.where == str(folder / "python")
    assert f"install --python {folder / 'python'} " in raised.value.remedy


def test_the_plugin_is_named_only_where_pytest_would_not_load_it(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name in ("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "PYTEST_ADDOPTS"):
        monkeypatch.delenv(name, raising=False)
    words = with_races([sys.executable, "-m", "pytest"], [])
    assert make_runnable(words) == (words, "")
    (tmp_path / "pytest.ini").write_text("[pytest]\naddopts = --disable-plugin-autoload\n")
    assert make_runnable(words)[0][3:5] == ["-p", "demi.pytest_plugin"]


def test_the_runner_of_django_is_raced_in_its_own_process(tmp_path):
    for module in ("django", "flask"):
        pytest.importorskip(module)
    shutil.copytree(HERE.parents[1] / "racing/project", tmp_path, dirs_exist_ok=True)
    source = "from applications import build\napp = build('sqlite:///shop.db', ['lost_update'])\n"
    (tmp_path / "app.py").write_text(source)
    command = sys.executable, "manage.py", "test", "check_applications"
    summary, found, _ = demi(tmp_path, "races", "--without", "faults", "--", *command)
    assert (summary["exit"], found) == (1, ["wrong state: table likes in lost_update"])


PAYING = """
import http.client, http.server, os, threading, pg8000.native

def query(sql):
    with pg8000.native.Connection("postgres", port=int(os.environ["PGPORT"])) as db:
        db.run(sql)

class Shop(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self):
        query("UPDATE wallets SET balance = balance - 10")
        with open("payments.log", "a") as log:
            print(self.path, file=log)
        self.send_response(204)
        self.end_headers()

query("CREATE TABLE wallets AS SELECT 1 AS id, 100 AS balance")
server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Shop)
threading.Thread(target=server.serve_forever, daemon=True).start()
client = http.client.HTTPConnection("127.0.0.1", server.server_port)
for path in ("/orders/17/pay", "/tips"):
    client.request("POST", path)
    client.getresponse().read()
"""


@pytest.mark.needs("postgres")
def test_a_skipped_path_is_sent_once_by_a_client_that_keeps_its_connection(tmp_path):
    (tmp_path / "pay.py").write_text(PAYING)
    command = sys.executable, "pay.py"
    summary, _, _ = demi(
        tmp_path,
        "races",
        "--allow-escape",
        "file",
        "--skip",
        r"post /orders/\d+/pay",
        "--",
        *command,
    )
    sent = (tmp_path / "payments.log").read_text().split()
    assert summary["exit"] == 0 and sent.count("/orders/17/pay") == 1 < sent.count("/tips")


@pytest.mark.parametrize(("pattern", "code"), [("post /", 5), ("POST /nowhere", 1)])
def test_skip_works_under_pytest_and_is_named_if_it_matches_nothing(tmp_path, pattern, code):
    pytest.importorskip("fastapi")
    for name in ("seats_app.py", "test_seats_app.py"):
        shutil.copy(EXAMPLES / name, tmp_path)
    command = [*DEMI[:-1], "races", "--skip", pattern, "--", sys.executable, "-m", "pytest"]
    done = subprocess.run(
        command, cwd=tmp_path, capture_output=True, text=True, timeout=TIMEOUT, check=False
    )
    assert (done.returncode, "matched none" in done.stdout) == (code, code == 1), done.stdout


def test_pytest_is_raced_in_its_own_process(tmp_path):
    pytest.importorskip("fastapi")
    for name in ("seats_app.py", "test_seats_app.py"):
        shutil.copy(EXAMPLES / name, tmp_path)
    # The pytest on the PATH lacks demi, and no plug-in is loaded unless it is named.
    path = f"{environment_without_demi(tmp_path)}{os.pathsep}{os.environ['PATH']}"
    env = os.environ | {"PATH": path, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PYTEST_ADDOPTS": ""}
    env.pop("PYTHONPATH", None)
    summary, _, lines = demi(tmp_path, "races", "--out", "found", "--", "pytest", "-q", env=env)
    assert sys.executable in lines[0]["text"]
    saved = [tmp_path / line["saved"] for line in lines if line["type"] == "violation"]
    assert summary["exit"] == 1 and summary["raced"]
    assert saved and {*saved} <= {*tmp_path.glob("found/pytest-races-*")}
