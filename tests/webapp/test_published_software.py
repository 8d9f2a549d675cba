"""First contact with applications and task queues from PyPI, each pinned in an environment of its own."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from prepared import build_once, compile_libraries

from demi.core.errors import ExitCode

from .test_first_contact import demi, needs_processes, needs_redis

pytestmark = pytest.mark.needs("install")
REPOSITORY = Path(__file__).parents[2]
WORKERS = Path(__file__).with_name("workers")


def install(folder: Path, *packages: str) -> Path:
    """Install demi beside some packages, as a user would, and return the folder of their programs."""
    uv, programs = [sys.executable, "-m", "uv", "--quiet"], folder / "environment/bin"
    subprocess.run([*uv, "venv", "--python", sys.executable, programs.parent], check=True)
    command = [*uv, "pip", "install", "--python", programs / "python", "-e", REPOSITORY, *packages]
    subprocess.run(command, check=True)
    compile_libraries(next(programs.parent.glob("lib/*/site-packages")))
    return programs


def fuzz(project: Path, programs: Path, *arguments: str, **variables: str):
    options = "--seed", "0", "-j", "1", "--no-minimize"
    path = f"{programs}{os.pathsep}{os.environ['PATH']}"
    python = str(programs / "python")
    return demi(project, "fuzz", *arguments, *options, python=python, PATH=path, **variables)


def assert_writes_were_raced(result) -> None:
    code, records = result
    assert code in (ExitCode.OK, ExitCode.VIOLATION), records
    assert re.search(r"[1-9]\d* wrote to a database.*pairs raced: [1-9]", json.dumps(records)), (
        records
    )


@pytest.fixture
def project(tmp_path: Path) -> Path:
    (tmp_path / "project").mkdir()
    return tmp_path / "project"


def test_i_hate_money_on_flask(tmp_path, project):
    programs = install(tmp_path, "ihatemoney==7.2.1")
    settings = project / "settings.cfg"
    settings.write_text(f'SQLALCHEMY_DATABASE_URI = "sqlite:///{project}/money.db"\n')
    target, variables = (
        "ihatemoney.wsgi:application",
        {"IHATEMONEY_SETTINGS_FILE_PATH": str(settings)},
    )
    result = fuzz(project, programs, target, "-n", "8", **variables)
    assert_writes_were_raced(result)
    assert "logged in as" in json.dumps(result[1])
    assert not (project / "money.db").exists()


DJOSER_SITE = """
from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.urls import include, path

apps = "django.contrib.auth django.contrib.contenttypes django.contrib.sessions"
settings.configure(
    SECRET_KEY="secret", ALLOWED_HOSTS=["*"], ROOT_URLCONF=__name__,
    INSTALLED_APPS=[*apps.split(), "rest_framework", "rest_framework.authtoken", "djoser"],
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "users.db"}},
    REST_FRAMEWORK={"DEFAULT_AUTHENTICATION_CLASSES": ["rest_framework.authentication.TokenAuthentication"]},
)
application = get_wsgi_application()
urlpatterns = [path("api/", include("djoser.urls")), path("api/", include("djoser.urls.authtoken"))]
"""


def test_djoser_on_django(tmp_path, project):
    programs = install(tmp_path, "djoser==2.3.3", "django~=5.2.0")
    (project / "users.py").write_text(DJOSER_SITE)
    assert_writes_were_raced(fuzz(project, programs, "users:application", "-n", "8"))


@needs_processes
def test_isso_on_plain_werkzeug(tmp_path, project):
    programs = install(tmp_path, "isso==0.14.0")
    (project / "isso.cfg").write_text("[general]\ndbpath = comments.db\nhost = http://localhost/\n")
    code, records = fuzz(project, programs, "isso.run:application", ISSO_SETTINGS="isso.cfg")
    assert code == ExitCode.USAGE and "variable ISSO_SETTINGS" in json.dumps(records)
    (project / ".env").write_text("ISSO_SETTINGS=isso.cfg\n")
    assert_writes_were_raced(fuzz(project, programs, "isso.run:application", "-n", "4"))


KINTO_ADMIN = """
from pyramid.request import Request
from wsgi import app

account = b'{"data": {"password": "secret"}}'
Request.blank("/v1/accounts/admin", method="PUT", body=account, content_type="application/json").send(app)
"""


def test_kinto_on_pyramid(tmp_path, project):
    programs = install(tmp_path, "kinto==26.5.0")
    backends = "--backend", "memory", "--cache-backend", "memory"
    subprocess.run([programs / "kinto", "init", *backends], cwd=project, check=True)
    wsgi = 'from pyramid.paster import get_app\napp = get_app("config/kinto.ini")\n'
    (project / "wsgi.py").write_text(wsgi)
    (project / "admin.py").write_text(KINTO_ADMIN)
    options = "--setup", "admin.py", "--login", "admin:secret", "-n", "4"
    code, records = fuzz(project, programs, "wsgi:app", *options)
    assert code in (ExitCode.OK, ExitCode.VIOLATION), records
    assert re.search(r"logged in as admin.*pairs raced: [1-9]", json.dumps(records)), records


FRAMEWORKS = Path(__file__).with_name("frameworks")


@pytest.fixture(scope="module")
def frameworks(tmp_path_factory) -> Path:
    pins = (
        "aiohttp==3.14.5 bottle==0.13.5 falcon==4.4.0 litestar==2.25.0 quart==0.22.0 sanic==25.12.1"
        " cherrypy==18.10.0 tornado==6.6.2 web.py==0.76 werkzeug==3.1.9"
    )
    folder = build_once(tmp_path_factory, "frameworks", lambda new: install(new, *pins.split()))
    return folder / "environment/bin"


@pytest.mark.parametrize("name", sorted(path.stem for path in FRAMEWORKS.glob("with_*.py")))
def test_the_routes_and_fields_of_a_framework_lead_to_its_race(name, frameworks, tmp_path):
    project = Path(shutil.copytree(FRAMEWORKS, tmp_path / "project"))
    code, records = fuzz(project, frameworks, f"{name}:app", "-n", "40")
    assert code == ExitCode.VIOLATION, records
    (violation,) = (record for record in records if record["type"] == "violation")
    # CherryPy passes the id from the query.
    path = "/items/buy" if name == "with_cherrypy" else "/items/{item_id}/buy"
    assert f"POST {path}" in violation["fingerprint"]


@needs_processes
@pytest.mark.parametrize("name", ["with_aiohttp", "with_tornado", "with_werkzeug"])
def test_the_routes_of_a_process_are_read_too(name, frameworks, tmp_path):
    project = Path(shutil.copytree(FRAMEWORKS, tmp_path / "project"))
    code, records = fuzz(project, frameworks, f"{name}:app", "--with", "none", "-n", "4")
    assert code == ExitCode.VIOLATION, records
    (violation,) = (record for record in records if record["type"] == "violation")
    assert "POST /items/{item_id}/buy" in violation["fingerprint"]
    cause = json.dumps(violation)
    assert "store.py" in cause and "demi/webapp" not in cause and "no rows" not in cause


@needs_processes
@needs_redis
@pytest.mark.parametrize(
    ("packages", "arguments"),
    [
        ("celery==5.7.0 packaging redis flask pyyaml", ["compose.yaml"]),
        ("rq==3.1.0 flask", ["with_rq:app", "--worker", "rq worker"]),
        ("arq==0.28.0 fastapi uvicorn", ["with_arq:app", "--worker", "arq with_arq.Settings"]),
    ],
    ids=["Celery in a Compose file", "RQ", "arq"],
)
def test_a_job_races_with_a_request_but_not_with_itself(tmp_path, packages, arguments):
    programs = install(tmp_path, *packages.split())
    project = Path(shutil.copytree(WORKERS, tmp_path / "project"))
    code, records = fuzz(project, programs, *arguments, "-n", "8")
    assert code == ExitCode.VIOLATION, records
    (violation,) = (record for record in records if record["type"] == "violation")
    assert "POST /deliveries + job of POST /orders" in violation["fingerprint"]
