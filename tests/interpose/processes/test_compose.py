"""Files of Docker Compose as targets: services run without containers, and the rest is named."""

from __future__ import annotations

import json
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from needs import require

import demi
from demi.fuzzer.plan import generate
from demi.scheduler.execute import Subject, execute
from demi.scheduler.strategies.published import RandomWalk
from demi.servers.images import program_in, server_of
from demi.webapp.multiprocess.compose import read_compose, read_stack

COUNTER = r"""
services:
  server:
    image: counter:1
    build: ./app
    command: ["./counter", "serve", "${PORT}"]
    environment: [LEVEL=3]
    networks: [inside]
  c1: &client
    build: { context: app }
    entrypoint: ./counter
    command: add {server} ${PORT:-1}
  c2: *client
networks: { inside: {} }
x-demi:
  steps: 200
  items: [4, 4]
  lines: [700]
  servers:
    server: { shows: { value: 'value (\d+)' } }
  inputs:
    add: { to: [c1, c2], run: add }
  invariants:
    none_ahead: { holds: int(server.value or 0) < 3 }
"""


@pytest.fixture
def file(tmp_path: Path) -> Path:
    (tmp_path / "app").mkdir()
    (tmp_path / ".env").write_text("# ports\nPORT=700\n", "utf-8")
    path = tmp_path / "compose.yaml"
    path.write_text(COUNTER.lstrip("\n"), "utf-8")
    return path


@pytest.mark.slow
def test_services_run_with_the_files_of_their_folder(programs: Path, file: Path) -> None:
    shutil.copy(programs / "counter", file.parent / "app")
    made, left_out = read_compose(file)
    assert left_out == "image, networks: no container runs"
    subject = Subject(made.target, {})
    try:
        profile, names = made.target.profile({}), subject.world.names
        runs = (
            execute(subject, RandomWalk(), n, program=generate(profile, names, n), steps=200)
            for n in range(20)
        )
        violation = next(run.violation for run in runs if run.violation is not None)
        assert violation.fingerprint == "none_ahead"
    finally:
        subject.world.close()


@pytest.mark.parametrize(
    ("old", "new", "line", "said"),
    [
        ("entrypoint", "entripoint", 10, "unknown field 'entripoint'.*did you mean 'entrypoint'"),
        ("\nnetworks", "\nnetwork", 13, "unknown field 'network'.*did you mean 'networks'"),
        ("${PORT}", "${PROT}", 5, "the variable PROT has no value.*in .env"),
        ('["./counter", "serve", "${PORT}"]', "-v", 5, "the program of server is in the image"),
        ("shows", "show", 19, "unknown field 'show'.*did you mean 'shows'"),
        ("[c1, c2]", "[c1, c3]", 21, "no node called 'c3'.*known: c1, c2, server"),
        ("[LEVEL=3]", "[LEVEL=3", 7, "invalid YAML"),
    ],
)
def test_a_wrong_field_is_named_with_its_line(
    old: str, new: str, line: int, said: str, file: Path
) -> None:
    file.write_text(file.read_text("utf-8").replace(old, new, 1), "utf-8")
    with pytest.raises(demi.TargetError, match=said) as raised:
        read_compose(file)
    assert raised.value.where.endswith(f"compose.yaml:{line}")


DOCKERFILE = """
FROM python:3 AS builder
ENTRYPOINT ["python3"]
CMD ["app.py"]

FROM builder as dev
CMD ["app.py", \\
  "--debug"]

from scratch
cmd ./serve --port $PORT
"""


@pytest.mark.parametrize(
    ("target", "words"),
    [
        ("builder", ["python3", "app.py"]),
        ("dev", ["python3", "app.py", "--debug"]),
        ("", ["sh", "-c", "./serve --port $PORT"]),
    ],
)
def test_what_a_dockerfile_runs_is_proposed(target: str, words: list[str], tmp_path: Path) -> None:
    (tmp_path / "Dockerfile").write_text(DOCKERFILE, "utf-8")
    assert program_in(tmp_path / "Dockerfile", target) == words
    (tmp_path / "compose.yaml").write_text(
        f"services:\n  web: {{ build: {{ context: ., target: {target or '2'} }} }}\n"
        "  app: { image: shop }\n"
    )
    with pytest.raises(
        demi.TargetError, match="the programs of web, app are in the images"
    ) as raised:
        read_compose(tmp_path / "compose.yaml")
    assert (
        f"web: {{ command: {json.dumps(words)} }}, app: {{ command: PROGRAM }}"
        in raised.value.remedy
    )


@pytest.mark.parametrize(
    ("image", "words", "options"),
    [
        ("redis:7-alpine", [], ["--protected-mode", "no"]),
        (
            "docker.io/library/redis@sha256:0",
            ["--port", "1"],
            ["--protected-mode", "no", "--port", "1"],
        ),
        ("redis", ["redis-server", "--port", "1"], None),
        ("redislabs/redismod", [], None),
        ("postgres", ["sh", "-c", "true"], None),
    ],
)
def test_an_image_of_a_known_server_is_the_installed_one(
    image: str, words: list[str], options: list[str] | None
) -> None:
    require("redis")
    made = server_of(image, words, {})
    assert (made and made["command"][1:]) == options


DATABASES = """
services:
  pg: {{ image: postgres, environment: {{ POSTGRES_USER: shop, POSTGRES_DB: orders }} }}
  my: {{ image: "mariadb:10.6", environment: {{ MYSQL_DATABASE: orders }} }}
x-demi:
  servers: {{ c1: {{}} }}
  inputs: {{ ask: {{ to: [c1], run: "{0}" }} }}
  items: [2, 2]
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("program", "client", "answer"),
    [
        (
            "postgres",
            "psql -h pg -U shop -Atc 'select 6 * 7, current_database()' orders",
            "42|orders",
        ),
        (
            "mariadbd",
            "mariadb --no-defaults --skip-ssl -N -h my -u any -pany -e 'select 6 * 7, database()' orders",
            "42\\torders",
        ),
    ],
)
def test_databases_have_what_their_variables_name(
    program: str, client: str, answer: str, tmp_path: Path
) -> None:
    require("postgres", "mariadb")
    (tmp_path / "compose.yaml").write_text(DATABASES.format(client), "utf-8")
    command = [sys.executable, "-m", "demi", "run", "./compose.yaml", "--seed", "3"]
    command += "--invariant", "crash"
    subprocess.run(command, cwd=tmp_path, check=True, capture_output=True)
    (trace,) = tmp_path.glob("traces/*.jsonl")
    assert f'"type":"ok","f":"ask","value":"{answer}"' in trace.read_text("utf-8")


SHOP = """
services:
  page: { build: ./page, ports: ["80:80"], depends_on: [api] }
  api: { build: ., ports: ["8000:8000"], depends_on: [cache], environment: { FORM: right } }
  cache: { image: "redis:7" }
  mail: { image: "mailhog/mailhog" }
"""


def test_a_service_with_its_database_needs_no_word_for_demi(tmp_path: Path) -> None:
    require("redis")
    (tmp_path / "compose.yaml").write_text(SHOP, "utf-8")
    (tmp_path / "Dockerfile").write_text('FROM python\nCMD ["python", "a.py", "--reload"]\n')
    (tmp_path / "a.py").write_text("", "utf-8")
    found = read_stack(tmp_path / "compose.yaml")
    assert found is not None
    target, said = found
    assert said == "page, mail: not started, because api does not need them"
    assert target.started is not None
    stack = target.started(target.defaults)
    assert (stack.service, [*stack.databases], [*stack.servers]) == (
        "api",
        ["cache"],
        ["api", "cache"],
    )
    api = stack.servers["api"]
    assert api.command == ["python", "a.py"]
    assert api.environment["FORM"] == "right"
    assert (Path(api.folder) / "a.py").is_file()
    (tmp_path / "compose.yaml").write_text(SHOP + "x-demi: { inputs: {} }\n", "utf-8")
    assert read_stack(tmp_path / "compose.yaml") is None
