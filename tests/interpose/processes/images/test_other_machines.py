"""A worker with another folder and another cache runs a Compose file as this machine does."""

import json
import shutil
import signal

import pytest

from demi.core.errors import UsageError
from demi.engine.loading.loader import load_code
from demi.remote import files
from demi.remote.command import Remote, _versions
from tests.test_cluster import answer, begun

from .conftest import archive_of, pack

pytestmark = [pytest.mark.needs("ptrace", "cc"), pytest.mark.slow]

SERVE = """read x; seen=$(ls -A /code/part /conf/empty; stat -c %a /conf/* /shared; readlink /conf/link
cat /conf/link /shared /run/secrets/key; echo $WORD $KEY)
test "$(echo $seen)" = "$EXPECTED" || { echo $seen; exit 4; }; read x; exit 3"""


@pytest.fixture
def project(base, tmp_path):
    """A folder whose Compose file names an archive, a built image and files in all the usual ways."""
    folder = tmp_path / "shop"
    for name in ("my conf/empty", "part"):
        (folder / name).mkdir(parents=True, mode=0o750)
    texts = {"my conf/file": "a\n", "../shared": "b\n", "part/key": "c\n", "part/.env": "KEY=key"}
    for name, text in {**texts, "part/app.env": "WORD=d"}.items():
        (folder / name).write_text(text)
        (folder / name).chmod(0o640)
    (folder / "my conf/link").symlink_to("file")
    (tmp_path / "saved.tar").write_bytes(pack(archive_of("shop-app", [base])))
    (folder / "images.tar").symlink_to("../saved.tar")
    app = {
        "build": ".",
        "command": ["sh", "-c", SERVE.replace("$", "$$")],
        "env_file": "app.env",
        "environment": {
            "EXPECTED": "/code/part: .env app.env key more.yaml /conf/empty:"
            " 750 640 777 640 file a b c d key",
            "KEY": None,
        },
        "secrets": ["key"],
        "volumes": ["..:/code", "${PWD}/my conf:/conf", "../../shared:/shared"],
    }
    part = {"services": {"app": app}, "secrets": {"key": {"file": "${KEY}"}}}
    (folder / "part/more.yaml").write_text(json.dumps(part), "utf-8-sig")
    ours = {"images": "images.tar", "inputs": {"poke": {"to": ["app"], "run": "poke"}}}
    (folder / "compose.yaml").write_text(
        json.dumps({"include": ["part/more.yaml"], "x-demi": ours})
    )
    return folder


def load(project):
    return load_code("compose.yaml", project, "compose.yaml", "compose.yaml")


def test_a_search_on_a_cluster_finds_what_this_machine_finds(project, tmp_path, monkeypatch):
    pytest.importorskip("distributed")
    words = "fuzz", "compose.yaml", "--seed", "1", "-n", "3", "--no-minimize"
    with monkeypatch.context() as there:
        there.setenv("XDG_CACHE_HOME", str(tmp_path / "theirs"))
        cluster, address = begun(tmp_path)
    try:
        remote = answer(project, *words, "--on", address)
    finally:
        cluster.send_signal(signal.SIGINT)
        cluster.communicate(timeout=60)
    assert len([*tmp_path.glob("theirs/demi/images/*/root")]) == 1
    assert "exit 3" in str(remote), remote
    shutil.rmtree(project / ".demi")
    assert answer(project, *words, "-j", "1") == remote


def test_a_worker_with_another_image_refuses_the_work(project, tmp_path):
    home = files.pack_project(load(project), {}).write(tmp_path / "worker")
    sent = Remote(
        "shop",
        "compose.yaml",
        {},
        None,
        _versions(load(project).target),
        "",
        images="shop-app=0123",
    )
    with pytest.raises(UsageError, match=r"has the images shop-app=.*, not shop-app=0123"):
        sent.load(home)()


def test_an_archive_that_is_too_large_to_send_needs_an_absolute_path(
    project, tmp_path, monkeypatch
):
    monkeypatch.setattr(files, "BYTES_MAX", 100_000)
    with pytest.raises(UsageError, match=r"images\.tar"):
        files.pack_project(load(project), {})
    (project / "images.tar").unlink()
    text = (project / "compose.yaml").read_text()
    (project / "compose.yaml").write_text(text.replace("images.tar", f"{tmp_path}/saved.tar"))
    assert files.pack_project(load(project), {}).home == f"{tmp_path.name}/shop"
