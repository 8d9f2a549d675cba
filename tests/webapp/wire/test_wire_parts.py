"""The parts of `demi races` that need no server: options, variables, comments and the HTTP proxy."""

from __future__ import annotations

import os
import socket
import subprocess
from contextlib import ExitStack, closing
from pathlib import Path
from types import SimpleNamespace

import pytest

from demi.confinement.policy import NAME_LOOKUP
from demi.core.errors import TargetError, UsageError
from demi.engine.suites.python_runners import DJANGO_RUNNER, with_races
from demi.servers.databases import database_kind
from demi.webapp.outside.stub import Stub
from demi.webapp.scenes.messages import RaceOptions, Request
from demi.webapp.wire import http, sources
from demi.webapp.wire.front import HttpFront
from demi.webapp.wire.options import CommandOptions
from demi.webapp.wire.scene import IDLE_LOOKS, ServerRequest
from demi.webapp.wire.search import CommandSearch
from demi.webapp.wire.session import CommandRun
from demi.webapp.wire.sources import frames_in_comment
from demi.webapp.wire.stores import Store, parse_copy, parse_servers
from demi.webapp.wire.traffic import Sender
from demi.webapp.wire.variables import guess_sql_server, make_variables, project_ports


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        ("pytest -q", "pytest --demi-races -x -q"),
        ("uv run pytest -- a.py", "uv run pytest --demi-races -x -- a.py"),
        (
            "python src/manage.py test shop",
            f"python src/manage.py test --testrunner {DJANGO_RUNNER} -x shop",
        ),
        ("python manage.py runserver", None),
        ("npm test pytest", None),
    ],
)
def test_python_runners_are_recognized(command, expected):
    assert with_races(command.split(), ["-x"]) == (expected and expected.split())


@pytest.mark.parametrize(
    "mistake",
    [
        CommandOptions().check,
        CommandOptions(("x",), start="y").check,
        CommandOptions(("x",), skip="(").check,
        CommandOptions(server="http://example.com").check,
        CommandOptions(server="localhost:port").check,
        lambda: parse_servers(["postgres:0x"]),
        lambda: parse_copy("redis://localhost/0", ()),
        lambda: parse_copy("postgres://db.example.com/shop", ()),
    ],
)
def test_mistakes_in_options_are_refused(mistake):
    with pytest.raises(UsageError):
        mistake()


def test_a_trace_names_only_a_command_that_was_run_here(tmp_path):
    options = CommandOptions(("npm", "test"), folder=str(tmp_path / "api"))
    options.keep(tmp_path)
    assert CommandOptions.load(tmp_path, options.key) == options
    for key in ("0" * 16, f"../commands/{options.key}"):
        with pytest.raises(TargetError):
            CommandOptions.load(tmp_path, key)


def test_the_urls_of_a_project_lead_to_demi():
    with ExitStack() as stack:
        stores = [
            stack.enter_context(closing(Store(database_kind(name), 0, False)))
            for name in ("postgres", "redis")
        ]
        known = {
            "SHOP": "postgresql://ann:pw@db.example.com/shop?sslmode=require",
            "DB_NAME": "own",
        }
        known["CACHE"] = "rediss://:pw@cache.example.com/2"
        made = make_variables(stores, "proxy", known, ["URL", "DSN={user}@tcp({host}:{port})"])
        assert {store.listener.getsockname()[0] for store in stores} == {"127.0.0.1"}
        with pytest.raises(UsageError):
            make_variables(stores, "proxy", {}, ["DSN={prot}"])
    sql, redis = (store.port for store in stores)
    assert made["SHOP"] == f"postgresql://ann:pw@127.0.0.1:{sql}/shop?sslmode=disable"
    assert made["CACHE"] == f"redis://127.0.0.1:{redis}/2"
    assert (made["URL"], made["DSN"]) == (made["DATABASE_URL"], f"postgres@tcp(127.0.0.1:{sql})")
    assert made["DB_PORT"] == str(sql) and "DB_NAME" not in made


def test_the_ports_that_a_project_names_lead_to_demi():
    known = {
        "MIGRATION_DB_PORT": "5433",
        "TEST_URL": "postgres://localhost:5434/a",
        "CACHE": "redis://localhost:6380",
        "MONGO_DB_PORT": "27017",
        "PORT": "3000",
    }
    with ExitStack() as stack:
        sql, redis = (
            stack.enter_context(closing(Store(database_kind(name), 0, False)))
            for name in ("postgres", "redis")
        )
        assert project_ports([sql, redis], known) == {5433: sql, 5434: sql, 6380: redis}


@pytest.mark.needs("redis")
@pytest.mark.parametrize(
    ("file", "host", "code", "is_advised"),
    [
        ("tox.ini", "index.invalid", 1, True),
        ("tox.ini", "index.invalid", 0, False),
        ("tox.ini", "localhost", 1, False),
        ("package.json", "index.invalid", 1, False),
    ],
)
@pytest.mark.slow
def test_a_python_wrapper_that_cannot_install_is_not_let_out(
    tmp_path, file, host, code, is_advised
):
    (tmp_path / file).touch()
    options = CommandOptions(("true",), ("redis",), folder=str(tmp_path))
    search = CommandSearch(options, RaceOptions(str(tmp_path)), print, print)
    with closing(CommandRun(options)) as run:  # The command is not started, so nothing is sent.
        assert run._route(host, NAME_LOOKUP, False) == 0
        run.exit_code = code
        search._conclude(run)
    assert not search.why_in_process()
    assert ("demi races --no-proxies -- true" in search.report.no_pair[1]) == is_advised
    assert host in search.report.notes[0]


def test_the_server_follows_the_dependencies(tmp_path):
    (tmp_path / "package.json").write_text('{"dependencies": {"mysql2": "3"}}')
    assert guess_sql_server(tmp_path, {}) == "mariadb"
    assert guess_sql_server(tmp_path, {"DATABASE_URL": "postgres://localhost/a"}) == "postgres"


@pytest.mark.parametrize(
    ("sql", "frames"),
    [
        ("SELECT 1 /*action='pay',file='%2Fshop%2Fa.rb%3A12%3A3'*/;", ["a.rb:12 pay"]),
        ("/*controller='orders',action='create'*/ SELECT 1", ["orders create"]),
        ("SELECT 1 /* a remark */", []),
    ],
)
def test_a_comment_names_the_source(sql, frames):
    assert frames_in_comment(sql, "/shop") == frames


@pytest.fixture
def front():
    with closing(HttpFront(CommandOptions(("x",)), Stub())) as proxy:
        yield proxy


def connect(front):
    client = socket.create_connection(("127.0.0.1", front.port), 120)
    front.accept(next(iter(front.listeners)))
    return closing(client)


def test_a_chunked_call_to_the_outside_is_stubbed_and_recorded(front):
    head = b"POST http://pay.invalid/a HTTP/1.1\r\nHost: pay.invalid\r\nTransfer-Encoding: chunked\r\n\r\n"
    with connect(front) as client:
        client.sendall(head + b"1\r\n[\r\n2\r\n1]\r\n0\r\n\r\n")
        assert client.recv(12) == b"HTTP/1.1 200"
    assert front.stub.messages == {"POST pay.invalid": [{"path": "/a", "body": [1]}]}


@pytest.mark.parametrize(
    ("sent", "answer"),
    [
        (b"\0\1garbage", b""),
        (b"POST http://localhost:1/ HTTP/1.1\r\nContent-Length: x\r\n\r\n", b""),
        (b"GET / HTTP/1.1\r\n\r\n", b"HTTP/1.1 502"),
        (b"CONNECT pay.invalid:443 HTTP/1.1\r\n\r\n", b"HTTP/1.1 502"),
    ],
)
def test_what_the_proxy_cannot_serve_costs_only_its_connection(front, sent, answer):
    with connect(front) as client:
        client.sendall(sent)
        try:
            assert client.recv(12) == answer
        except ConnectionResetError:
            assert not answer
    assert not front.arrived


def test_a_long_body_is_passed_on_without_being_held(front):
    with closing(socket.create_server(("127.0.0.1", 0))) as server, connect(front) as client:
        server.settimeout(120)
        target = f"http://127.0.0.1:{server.getsockname()[1]}/upload"
        client.sendall(
            f"PUT {target} HTTP/1.1\r\nContent-Length: {http.HOLD_BYTES_MAX + 1}\r\n\r\n".encode()
        )
        with server.accept()[0] as upstream:
            assert upstream.recv(11) == b"PUT /upload"
    assert [*front.passed_on] == ["PUT /upload"] and not front.arrived


@pytest.mark.parametrize(
    ("pattern", "matches"),
    [
        (r"POST /orders/\d+/pay$", True),
        ("post /orders/{id}/pay", True),
        (r"pay\?card=1", True),
        ("PUT /orders", False),
        ("", False),
    ],
)
def test_skip_matches_the_operation_and_the_real_path(pattern, matches):
    request = Request("POST /orders/{id}/pay", "POST", "/orders/17/pay", "card=1")
    assert request.matches(pattern) is matches


def test_the_final_response_follows_early_hints_and_announces_the_close():
    hints = b"HTTP/1.1 103 Early Hints\r\nLink: </a.css>\r\n\r\n"
    final = b"HTTP/1.1 201 Created\r\nLocation: /a\r\nContent-Length: 2\r\nConnection: keep-alive\r\n\r\nok"
    near, far = socket.socketpair()
    with near, far:
        far.sendall(hints + final)
        far.shutdown(socket.SHUT_WR)
        reply = http._read_reply(near, Request("POST /", "POST", "/"))
    assert (reply.status, reply.location) == (201, "/a")
    assert http.announce_close(reply.raw) == hints + final.replace(b"keep-alive", b"close")


def stalls(looks, is_sent=True):
    """Return whether a request counts as waiting after each look at the threads of its server."""
    request = ServerRequest.__new__(ServerRequest)
    busy = iter(looks)
    request._traffic = SimpleNamespace(connections=[], is_busy=busy.__next__, relay=lambda _: None)
    request._server = SimpleNamespace(longest_silence=0.0)
    request.sending = SimpleNamespace(is_sent=is_sent, reply=None)
    request.sender, request._idle_looks = Sender(), 0
    return [request._is_stalled(silence=1.0) for _ in looks]


def test_a_busy_server_that_seems_idle_for_a_moment_does_not_wait():
    assert not any(stalls([True, False, True, *[False] * (IDLE_LOOKS - 1), True]))
    assert stalls([False] * IDLE_LOOKS)[-2:] == [False, True]
    assert not any(stalls([False] * 2 * IDLE_LOOKS, is_sent=False))


_WRITER = """
const http = require("http"), net = require("net");
const store = net.createServer((socket) => socket.resume()).listen(0, "127.0.0.1", () => {
  const ports = [store.address().port];
  process.env.DEMI_PRELOAD = JSON.stringify({ ...JSON.parse(process.argv[3]), ports });
  require(process.argv[2]);
  const socket = net.connect(ports[0], "127.0.0.1", () => {
    new http.Server().emit("request");
    globalThis.__coverage__ = { [process.argv[4]]: {} };
    require("vm").runInThisContext(process.argv[5], process.argv[4])(socket);
    console.log(socket.localPort);
    process.exit();
  });
});
"""


@pytest.mark.needs("node")
@pytest.mark.parametrize(
    ("is_rewritten", "frame"), [(False, "app.js:2 save"), (True, "app.js:0 save")]
)
def test_code_that_a_coverage_tool_has_rewritten_gets_no_wrong_line(tmp_path, is_rewritten, frame):
    text = "(function save(socket) {\n  socket.write('x');\n})"
    app, writer = tmp_path.resolve() / "app.js", tmp_path / "writer.js"
    app.write_text(text)
    writer.write_text(_WRITER)
    preload = sources.Preload(tmp_path)
    preload.toggle_racing()
    preload.want_frames(True)
    settings = preload.variables(str(tmp_path), [], True, False)["DEMI_PRELOAD"]
    script = Path(sources.__file__).with_name("preload.cjs")
    code = text.replace("\n", "") if is_rewritten else text
    port = subprocess.check_output(
        ["node", writer, script, settings, app, code],
        env={"PATH": os.environ["PATH"], "DEMI_HTTP_PROXY": "http://127.0.0.1:1"},
    )
    assert preload.frames_of(int(port))[0] == frame
