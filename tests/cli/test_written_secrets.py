"""What a project has written into `.env` or its target's source reaches no trace, page or screen."""

import pytest

from demi.core.written_secrets import read_env_secrets, read_literal_secrets
from demi.trace.codec import load

KEY = "made-up-Kp73mVx2"


@pytest.mark.parametrize(
    "text",
    [
        f"API_KEY={KEY}",
        f'# keys\r\nexport API_KEY="{KEY}"  # production\r\n',
        f"\ufeffAPI_KEY = '{KEY}'\n",
        f"DEBUG=1\n\ufeffAPI_KEY={KEY} # of a joined file\n",
        f"no variable at all\nAPI_KEY\xa0=\xa0{KEY}\xa0\n",
        f'NOTE="two\nlines"\nDATABASE_URL=postgres://app:{KEY}@db/app\n',
    ],
)
def test_a_secret_is_found_in_any_dialect_of_dotenv(tmp_path, text):
    (tmp_path / ".git").mkdir()
    (tmp_path / "tests").mkdir()
    (tmp_path / ".env.local").write_text(text, newline="")
    (tmp_path / ".env.example").write_text("API_KEY=put-your-key-here\n")
    assert [value for _, value in read_env_secrets([tmp_path / "tests"])] == [KEY]


@pytest.mark.parametrize(
    ("line", "is_secret"),
    [
        (f'PASSWORD = "{KEY}"', True),
        (f'redis.Redis(host, password="{KEY}")', True),
        (f'SETTINGS = {{"client_secret": "{KEY}"}}', True),
        (f'API_TOKEN: str = "{KEY}"', True),
        (f'os.environ.get("DB_PASS", "{KEY}")', True),
        (f'requests.get(url, auth=("ann", "{KEY}"))', True),
        (f'BROKER = "amqp://app:{KEY}@mq/"', True),
        (f'command = "redis-server --requirepass {KEY}"', True),
        (f'["mysql", "--password", "{KEY}"]', True),
        (f'"PGPASSWORD={KEY} psql"', True),
        (f'files={{"redis.conf": "port 1\\nmasterauth {KEY}"}}', True),
        ('TOKEN = "pass-the-token"', False),
        ('LOCK_KEY = "locks/leader-1"', False),
        ('RESET_PASSWORD = "reset-password"', False),
        ('WRONG_PASSWORD = "that was not it"', False),
        ('f"redis-server --requirepass {PASSWORD}"', False),
        ('"server --password --verbose"', False),
        ("connect(password=read_password())", False),
        ('PASSWORD = "abc"', False),
    ],
)
def test_a_literal_is_a_secret_by_its_place(tmp_path, line, is_secret):
    (source := tmp_path / "target.py").write_text(line + "\n")
    assert {value for _, value in read_literal_secrets([source])} == ({KEY} if is_secret else set())


GATE = """
import demi

{definition}

class Gate(demi.Node):
    def __init__(self):
        self.role = "follower"
        self.got = ""

    def on_message(self, ctx, sender, msg):
        self.got = msg

target = demi.actors("gate", {{"gate": Gate}})

@target.input("gate")
def log_in():
    return "login " + VALUE

@target.invariant
def is_shut(view):
    return f"the follower was opened by {{view['gate'].got}}" if view["gate"].got else None
"""
FROM_DOTENV = 'VALUE = open(".env").read().partition("=")[2]'


def read_all_outputs(demi, *commands):
    """Return all that some commands print, and all that is in the files which they write."""
    before = {*demi.folder.rglob("*")}
    texts = [demi(*words).text for words in commands]
    written = (path for path in {*demi.folder.rglob("*")} - before if path.is_file())
    files = [path for path in written if "__pycache__" not in path.parts]
    return "\n".join([*texts, *(path.read_bytes().decode(errors="replace") for path in files)])


EXPORTS = [("export", 1, "--to", form, "-o", f"out.{form}") for form in ("html", "junit", "sarif")]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("definition", "name", "text", "is_secret"),
    [
        (FROM_DOTENV, ".env", f"GATE_TOKEN={KEY}", True),
        (FROM_DOTENV, ".env", f"GATE_NAME={KEY}", False),
        ("from conf import PASSWORD as VALUE", "conf.py", f'PASSWORD = "{KEY}"', True),
        ("from conf import NAME as VALUE", "conf.py", f'NAME = "{KEY}"', False),
    ],
)
def test_no_output_has_a_written_secret(demi, definition, name, text, is_secret):
    demi.write(name, text)
    demi.write("gate.py", GATE.format(definition=definition))
    search = "fuzz", "gate.py", "--seed", 1, "-j", 1
    assert (KEY in read_all_outputs(demi, search, *EXPORTS)) != is_secret
    assert demi("replay", 1).code == 1
    demi.write(name, text.replace(KEY, "another-Vb61nQw8"))
    assert not is_secret or demi("replay", 1).code == 1


@pytest.mark.slow
@pytest.mark.parametrize("word", ["follower", "gate", "by", "1"])
def test_a_secret_that_is_short_or_a_common_word_garbles_no_trace(demi, word):
    demi.write(".env", f"GATE_TOKEN={word}")
    demi.write("gate.py", GATE.format(definition=f'PASSWORD = "{word}"\nVALUE = "ann"'))
    done = demi("fuzz", "gate.py", "--seed", 1, "-j", 1, "--no-minimize")
    (path,) = demi.traces()
    assert load(path).violation.detail.text == "the follower was opened by login ann"
    assert "***" not in path.read_text() + done.text + demi("view", path, "--plain").text


PAYMENT_TEST = """
import threading

{definition}

def test_every_request_is_signed():
    headers = {{}}
    threading.Thread(target=lambda: headers.update(key=VALUE)).start()
    threading.Event().wait(0.001)
    assert headers.get("key") == VALUE
"""


@pytest.mark.slow
@pytest.mark.needs("ptrace")
@pytest.mark.parametrize("definition", [FROM_DOTENV, f'VALUE = API_KEY = "{KEY}"'])
def test_a_flaky_test_gives_no_secret_away(demi, definition):
    demi.write(".env", f"PAYMENT_API_KEY={KEY}" if definition == FROM_DOTENV else "")
    demi.write("test_payment.py", PAYMENT_TEST.format(definition=definition))
    search = "test", "--seed", 1, "-j", 1, "--out", "found", "--", "pytest", "test_payment.py"
    outputs = read_all_outputs(demi, search, ("report", "found", "--brief"), *EXPORTS)
    assert "assert None == '***'" in outputs and KEY not in outputs


SERVER = """
import socket, sys

values = []
listener = socket.create_server(("", 7070))
while True:
    with listener.accept()[0] as client, client.makefile() as lines:
        password, *added = lines.readline().split() or [""]
        if password == sys.argv[1]:
            values += added
            client.sendall(f"ok {' '.join(values)}\\n".encode())
"""
CLUSTER = f"""
import socket

import demi

PASSWORD = "{KEY}"

def ask(host, request):
    with socket.create_connection((host, 7070)) as connection:
        connection.sendall(f"{{PASSWORD}} {{request}}\\n".encode())
        status, *values = connection.makefile().readline().split()
        return values

def add(host, value):
    ask(host, value)

def read(host):
    return ask(host, "")

servers = {{"n1": f"python3 -S server.py {{PASSWORD}}"}}
target = demi.replicated("cache", servers, add=add, read=read, faults=["crash"], recovery=6)
"""


@pytest.mark.slow
@pytest.mark.needs("ptrace")
def test_a_clusters_password_is_in_neither_its_trace_nor_its_exports(demi):
    demi.write("server.py", SERVER)
    demi.write("target.py", CLUSTER)
    search = "fuzz", "target.py", "--seed", 1, "-n", 3, "-j", 1, "--no-minimize"
    native = "export", 1, "--to", "native", "-o", "native"
    assert KEY not in read_all_outputs(demi, search, EXPORTS[0], native)
    assert (demi.folder / "native" / "plan.json").exists() and demi("replay", 1).code == 1


LOGGER = """
import demi

{name} = "{value}"

class Logger(demi.Node):
    def on_message(self, ctx, sender, msg):
        ctx.log("using " + {name})
        if sender == "ext":
            ctx.send("n2", ("login-" + {name}, 1))

target = demi.actors("logger", {{"n1": Logger, "n2": Logger}})

@target.input("n1")
def poke():
    return "poke"
"""


@pytest.mark.slow
@pytest.mark.parametrize(("name", "is_secret"), [("PASSWORD", True), ("NAME", False)])
def test_a_summary_has_no_secret_among_its_log_lines_and_labels(demi, name, is_secret):
    demi.write("logger.py", LOGGER.format(name=name, value=KEY))
    done = demi("--json", "fuzz", "logger.py", "--seed", 1, "-n", 5, "-j", 1)
    shown = "***" if is_secret else KEY
    activity = done.last("summary")["activity"]
    assert [*activity["logged"]] == [f"using {shown}"]
    assert f"message login-{shown}" in activity["happened"]
    assert (KEY in done.text) != is_secret
