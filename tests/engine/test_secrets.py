"""Passwords, tokens and cookies appear in trace files, and in nothing that demi shows or exports."""

from __future__ import annotations

import base64
import io
import json
from pathlib import Path
from urllib.parse import quote_plus

import pytest

from demi.console.writer import JsonWriter, Line, Message, layout
from demi.core.secrets import Masker, mask_arguments, mask_literals, set_masking
from demi.export.registry import FORMATS
from demi.testing import HuntRequest, PytestOptions, hunt_for
from demi.trace.masking import mask_entry
from demi.trace.model import Entry
from demi.viewer.comparison import open_trace

from .front_ends import run_json, run_text

PASSWORD = 'open "sesame" & it\'s long enough to be cut off in a narrow column'
SECRETS = ("sesame", "open \\", "5ecret", "c0ffee", "k3y")
SETTINGS = {"login": f"ann:{PASSWORD}", "header": "X-Key: k3y"}
TARGET = """
import json
from demi import Detail, External, Kind, Node, Profile, StateInvariant, Target
from demi.interpose.actors.world import ActorWorld

TOKEN, COOKIE = "token-5ecret-5678", "cookie-c0ffee-1234"

class Client(Node):
    def __init__(self, config):
        self.config, self.seen = config, ""

    def on_message(self, ctx, sender, msg):
        body = {"username": "ann", "password": self.config["login"].partition(":")[2]}
        if msg == "go":
            key = self.config["header"].partition(": ")[2]
            headers = {"authorization": f"Bearer {TOKEN}", "cookie": f"id={COOKIE}", "x-key": key}
            ctx.send("c", {"body": body, "headers": headers})
        else:
            self.seen = f"{json.dumps(body)} {TOKEN} {COOKIE}"

def check(view):
    seen = view["c"].seen
    return Detail(("c",), f"saw {seen}", rows=(("first", seen, seen),)) if seen else None

TARGET = Target(
    "secret", "",
    lambda config: ActorWorld(
        {"c": lambda: Client(config)}, observe=lambda node: {"seen": node.seen},
        inputs={"go": lambda args: "go"},
    ),
    lambda config: [StateInvariant("Quiet", "nothing is seen", check)],
    lambda config: Profile(prefix=(External(Kind.INJECT, ("c",), "go", {}),)),
    defaults={"login": "", "header": ""},
)
"""
FUZZ = ("fuzz", "secret.py", "--login", SETTINGS["login"], "--header", SETTINGS["header"], "-j", 1)


def leaked(text: str) -> list[str]:
    return [secret for secret in SECRETS if secret in text]


@pytest.fixture(autouse=True)
def secret_target(project_folder: Path):
    (project_folder / "secret.py").write_text(TARGET, "utf-8")
    yield
    set_masking(True)


@pytest.mark.slow
def test_no_command_and_no_format_shows_a_secret() -> None:
    found = run_text(*FUZZ)
    assert found.code == 1 and "***" in found.text and not leaked(found.text)
    (trace,) = Path("traces").glob("*.min.jsonl")
    # The typed password has a stand-in. The key is too short for that, and the others are literals.
    recorded = ["5ecret", "c0ffee", "k3y"]
    assert leaked(trace.read_text("utf-8")) == recorded
    commands = [
        *(("export", "--to", name) for name in FORMATS),
        *[("report",), ("report", "--brief"), ("view", "--plain"), ("diff", 1, trace)],
        *[("replay",), ("minimize", "--explain"), ("watch", "c.seen"), ("findings", "show")],
        ("run", *FUZZ[1:-2]),
    ]
    for command in commands:
        for done in (run_text(*command), run_json(*command)):
            assert done.code in (0, 1) and done.text, (command, done.text)
            assert not leaked(done.text), command
    assert leaked(run_json("view", "--show-secrets").text) == recorded


def test_the_viewer_and_a_failing_test_show_no_secret(project_folder: Path) -> None:
    failed = hunt_for(HuntRequest("secret.py", set=SETTINGS), PytestOptions(project_folder))
    assert not leaked(failed.message + failed.picture)
    (trace,) = Path("traces").glob("*.min.jsonl")
    source = open_trace(trace).source
    shown = [source.header, source.footer, *map(source.entry, range(len(source)))]
    assert not leaked(repr(shown)) and leaked(repr(source.unmasked_entry(1)))
    source.close()


def test_a_suggested_command_is_masked_and_asks_for_the_secret_when_pasted() -> None:
    done = run_json(*FUZZ, "--steps", 1, "-n", 2, "--expect", "crash")
    assert done.summary["next"] and not leaked(done.text)
    assert run_json("fuzz", "secret.py", "--set", "login=ann:***").code == 2


@pytest.mark.parametrize(
    "arguments",
    [["--login", "a:pw b:pw"], ["--login=a:pw"], ["--set", "header=X: pw"], ["--set=login=a:pw"]],
)
def test_every_spelling_of_an_option_is_masked(arguments: list[str]) -> None:
    assert "pw" not in " ".join(mask_arguments(arguments))


def test_encoded_passwords_and_raw_headers_are_masked() -> None:
    masker = Masker(SETTINGS)
    basic = base64.b64encode(SETTINGS["login"].encode()).decode()
    for form in (quote_plus(PASSWORD), json.dumps(json.dumps(PASSWORD))[3:-3], basic):
        assert masker.text(f"<{form}>") == "<***>"
    raw = "GET / HTTP/1.1\r\nCookie: a=b\r\nAuthorization: Bearer xyz\r\nHost: h\r\n"
    assert masker.text(raw) == raw.replace("a=b", "***").replace("xyz", "***")


def test_a_short_password_does_not_mask_ordinary_words() -> None:
    masker = Masker({"login": "root:admin"})
    assert masker.text("GET /admin/users") == "GET /admin/users"
    assert masker.text("WHERE pw = 'admin'") == "WHERE pw = '***'"
    assert masker.text("user=root&pw=admin") == "user=root&pw=***"


def test_data_without_secrets_is_unchanged() -> None:
    flow = {"cookie": 7, "match": {"cookie": "0x1"}, "password": "of a test"}
    assert Masker().data(flow) == flow


def test_a_token_in_a_row_is_masked_also_where_the_row_was_cut():
    token = "fqSgvVXfA1FmWO7IJfXjGEovRqhWHx"
    rows = [
        ("  result", "table api_token", f'{{"token": "{token}"}}, {{"key": "5oTcn3NxsKJd'),
        ("  result", "table redis keys", '{"key": "cart:0123456789abcdef"}'),
    ]
    masker = Masker()
    masker.learn_rows(rows)
    assert masker.text(rows[0][2]) == '{"token": "***"}, {"key": "***'
    assert masker.text(rows[1][2]) == rows[1][2]
    assert masker.text(f"GET /a/{token[:12]} … GET /b/{token[:20]}") == "GET /a/*** … GET /b/***"


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ("GET /pay?id=1&token=abc: skipped", "GET /pay?id=1&token=***: skipped"),
        ("GET /pay?X-Api-Key=abc&id=1", "GET /pay?X-Api-Key=***&id=1"),
        ("redis://:abc@localhost:6379/0", "redis://:***@localhost:6379/0"),
        ('["AUTH", "abc"]', '["AUTH", "***"]'),
        ("['auth', 'ann', 'abc']", "['auth', 'ann', '***']"),
        ('["HELLO","3","AUTH","ann","abc"]', '["HELLO","3","AUTH","ann","***"]'),
        ("assert 'x' == 'from-the-environment'", "assert 'x' == '***'"),
        ("postgres at http://localhost:80/?key=1", "postgres at http://localhost:80/?key=1"),
    ],
)
def test_every_line_and_json_object_is_masked(text: str, shown: str, monkeypatch) -> None:
    monkeypatch.setenv("PAYMENT_API_KEY", "from-the-environment")
    monkeypatch.setenv("PGPASSWORD", "postgres")
    assert layout(Line("", text)) == layout(Line("", shown))
    assert shown in layout(Line("", text))[0]
    out = io.StringIO()
    JsonWriter(out, out).emit(Message("note", {"text": text}))
    assert json.loads(out.getvalue())["text"] == shown


@pytest.mark.parametrize(
    "words",
    [["AUTH"], ["auth", "ann"], ["HELLO", 3, "AUTH", "ann"], ["CONFIG", "SET", "requirepass"]],
)
def test_the_password_of_a_redis_command_is_masked_in_an_event(words: list[object]) -> None:
    entry = mask_entry(Masker(), Entry("a>b:AUTH#1", msg=[*words, "abc"]))
    assert entry.msg == [*words, "***"]


@pytest.mark.parametrize("name", ["password", "api_key", "STRIPE_KEY", "DB_PASS", "GPG_PASSPHRASE"])
def test_a_string_that_source_code_assigns_to_a_secret_is_masked(name):
    assert mask_literals(f'{name} = "sk_live_1234"') == f'{name} = "***"'


def test_an_ordinary_key_in_source_code_is_not_masked():
    line = 'rows.sort(sort_key="created")'
    assert mask_literals(line) == line
