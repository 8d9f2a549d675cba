"""The files in `compose_files` are read as `docker compose config` reads them.

Its answers are stored beside them, and are compared with it where it is installed. DEMI_UPDATE_GOLDEN=1
stores them anew.
"""

import json
import os
import shutil
import subprocess
from pathlib import Path

import pytest

import demi
from demi.interpose.processes.programs.health_checks import read_health_check
from demi.servers.compose_config import environment_of, read_config
from demi.servers.compose_services import container_fields, describe_ignored

FILES = Path(__file__).with_name("compose_files")
NAMES = sorted(path.name for path in FILES.iterdir())
SHELL = {"EXTRA": "of the shell", "Z": "z"}


@pytest.fixture
def project(name, tmp_path):
    folder = shutil.copytree(FILES / name, tmp_path / name)
    if (folder / "dot.env").exists():
        (folder / "dot.env").rename(folder / ".env")
    return folder


def describe(fields, environment, mounts):
    plain = {
        key: fields.get(key) for key in ("image", "command", "entrypoint", "hostname", "profiles")
    }
    networks = {name: how for name, how in (fields.get("networks") or {}).items() if how}
    return plain, environment, mounts, networks, read_health_check(fields.get("healthcheck") or {})


@pytest.mark.parametrize("name", NAMES)
def test_the_services_are_those_of_compose(project):
    stored = (
        (project / "config.json").read_text().replace("FOLDER", str(project)).replace("$$", "$")
    )
    expected = {}
    for service, fields in json.loads(stored).items():
        mounts = {one["target"]: one["source"] for one in fields.get("volumes", ())}
        expected[service] = describe(fields, fields.get("environment", {}), mounts)
    config, found = read_config(project / "compose.yaml", shell=SHELL), {}
    for service, one in config.services.items():
        mounts = {path: str(mount.source) for path, mount in one.fields.get("volumes", {}).items()}
        found[service] = describe(one.fields, environment_of(one, config.variables), mounts)
    assert found == expected


@pytest.mark.slow
@pytest.mark.needs("compose")
@pytest.mark.parametrize("name", NAMES)
def test_the_stored_answer_is_that_of_compose(name, project):
    command = [shutil.which("docker-compose"), "config", "--format", "json"]
    text = subprocess.check_output(command, cwd=project, env=SHELL, text=True)
    services = json.loads(text.replace(str(project), "FOLDER"))["services"]
    if os.environ.get("DEMI_UPDATE_GOLDEN"):
        (FILES / name / "config.json").write_text(json.dumps(services) + "\n")
    assert services == json.loads((FILES / name / "config.json").read_text())


def test_what_differs_on_purpose_is_named():
    with pytest.raises(demi.TargetError, match="EXTRA has no value"):
        read_config(FILES / "unset/compose.yaml", shell={})
    assert "TAG of a" in describe_ignored(read_config(FILES / "env-braces/compose.yaml"))[0]


def test_a_volume_in_memory_is_a_tmpfs_or_is_named(tmp_path):
    (tmp_path / "compose.yaml").write_text("""
services:
  a: {image: a, volumes: ["own:/own", "both:/both", "plain:/plain"]}
  b: {image: b, volumes: ["both:/both"]}
volumes: {own: {driver_opts: {type: tmpfs}}, both: {driver_opts: {type: tmpfs}}, plain: null}
""")
    config = read_config(tmp_path / "compose.yaml")
    assert container_fields(config, "a", tmp_path)["tmpfs"] == ["/own"]
    assert [note[:4] for note in describe_ignored(config) if "driver_opts" in note] == ["both"]
