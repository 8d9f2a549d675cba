"""Small stores whose disks, containers and operators have misled a search, each with its opposite twin."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from needs import require

import demi

pytestmark = [pytest.mark.needs("ptrace"), pytest.mark.slow]

CASES = Path(__file__).with_name("cases") / "reliability"
PASSES, LOST, UNTESTED = "passes", "nothing_lost", "untested"


@pytest.fixture(scope="module")
def images(tmp_path_factory):
    folder = tmp_path_factory.mktemp("images")
    subprocess.run(
        ["/usr/bin/python3", "-S", CASES / "common/make_image.py"], cwd=folder, check=True
    )
    return folder


@pytest.fixture
def prepare(request, tmp_path, monkeypatch):
    """Copy a case, replace a text in its target, and return the target's file."""

    def copy(case, old="", new=""):
        folder, name = case.split("/")
        for source in ("common", folder):
            shutil.copytree(CASES / source, tmp_path, dirs_exist_ok=True)
        text = (tmp_path / name).read_text()
        assert old in text
        (tmp_path / name).write_text(text.replace(old, new))
        if "images.tar" in text:
            images = request.getfixturevalue("images")
            (tmp_path / "images.tar").symlink_to(images / "images.tar")
            monkeypatch.setenv("XDG_CACHE_HOME", str(images))
        monkeypatch.chdir(tmp_path)
        return name

    return copy


def search(name, runs=8):
    return demi.fuzz(name, seed=1, runs=runs, minimize=False, strict=True)


def verdict_of(hunt):
    for found in hunt.violations:
        violation = found.violation
        return (
            f"possible {violation.invariant}" if violation.detail.condition else violation.invariant
        )
    return {0: PASSES, 5: UNTESTED}[hunt.exit_code]


TABLE = [
    ("getcwd/case.toml", "", "", LOST),
    ("getcwd/case.toml", "server.py", "plain.py /var/lib/store/log", PASSES),
    ("missed-dsync/case.toml", "", "", LOST),
    ("missed-dsync/case.toml", "server.py", "plain.py log", PASSES),
    (
        "missed-dsync/case.toml",
        'server.py"',
        'plain.py /srv/x/log"\nshared_folders = ["/srv/x"]',
        UNTESTED,
    ),
    ("missed-dsync/msync.toml", "", "", LOST),
    ("missed-dsync/msync.toml", "mapped.py", "mapped.py fixed", PASSES),
    ("missed-dsync/lmdb.toml", "", "", LOST),
    ("missed-dsync/lmdb.toml", "on_lmdb.py", "on_lmdb.py fixed", PASSES),
    ("missed-dsync/lmdb.toml", "on_lmdb.py", "-S on_sqlite.py", LOST),
    ("missed-dsync/lmdb.toml", "on_lmdb.py", "-S on_sqlite.py fixed", PASSES),
    ("tmpfs/missed.toml", "", "", LOST),
    ("tmpfs/missed.toml", "power_loss", "crash", PASSES),
    ("tmpfs/missed.yaml", "", "", LOST),
    ("tmpfs/false.toml", "", "", PASSES),
    ("tmpfs/false.toml", "/run/", "/var/lib/", "crash"),
    ("tmpfs/false.yaml", "", "", PASSES),
    ("missed-init-job/case.yaml", "", "", LOST),
    ("missed-init-job/twin.yaml", "", "", PASSES),
    ("missed-in-image/case.yaml", "", "", LOST),
    ("missed-in-image/case.yaml", "prune.py", "base.py", PASSES),
    (
        "missed-in-image/case.yaml",
        "in-image db python3 -S prune.py",
        "truncate -cs0 /data/log",
        LOST,
    ),
    ("client-in-image/case.yaml", "", "", PASSES),
    ("missed-control/case.toml", "", "", UNTESTED),
    ("missed-control/control.toml", "", "", LOST),
    ("missed-control/control.toml", '"crash"', '"pause"', PASSES),
    ("missed-failover/case.toml", "", "", UNTESTED),
    ("missed-failover/case.toml", "failover = 60", "failover = 2", "failover"),
    ("missed-remove/case.toml", "", "", LOST),
    ("missed-remove/twin.toml", "", "", PASSES),
    ("missed-stuck-join/case.toml", "", "", "available"),
    ("missed-stuck-join/twin.toml", "", "", PASSES),
    ("missed-replicas/case.yaml", "", "", LOST),
    ("missed-replicas/case.yaml", "replicas: 3", "replicas: 1", PASSES),
    ("missed-restart/case.yaml", "", "", "possible crash"),
    ("missed-restart/twin.yaml", "", "", PASSES),
    ("missed-shell-as-pid-1/case.yaml", "", "", LOST),
    ("missed-shell-as-pid-1/twin.yaml", "", "", PASSES),
    ("missed-shell-variable/case.yaml", "", "", PASSES),
    ("false-stop-signal/case.yaml", "", "", PASSES),
    ("false-stop-signal/twin.yaml", "", "", LOST),
    ("false-stop-signal/grace.yaml", "", "", PASSES),
    ("false-stop-signal/grace.yaml", "1m", "11s", LOST),
    ("false-fresh-reads/control.yaml", "", "", PASSES),
    ("false-fresh-reads/control.yaml", "false", "true", "consistent"),
]


@pytest.mark.parametrize(
    ("case", "old", "new", "verdict"),
    TABLE,
    ids=[f"{row[0]}-{row[2][:22]}-{row[3]}" for row in TABLE],
)
def test_a_case_gets_its_verdict(prepare, case, old, new, verdict):
    hunt = search(prepare(case, old, new), runs=3 if verdict == PASSES else 8)
    assert verdict_of(hunt) == verdict, hunt.blind
    assert verdict != PASSES or hunt.activity.control == "noticed"


def test_the_word_no_is_false(prepare):
    assert not search(prepare("false-fresh-reads/case.yaml"), runs=1).violations


def test_a_run_that_is_cut_off_before_its_recovery_has_not_passed(prepare, monkeypatch):
    monkeypatch.setattr("demi.fuzzer.hangs.MAX_EXTRA_STEPS", 0)
    for module in "conclusion", "run_verdict":
        monkeypatch.setattr(f"demi.fuzzer.clusters.{module}.MAX_STEPS", 50)
    name = prepare("getcwd/case.toml", "recovery = 5", "recovery = 500")
    hunt = search(name, runs=2)
    assert verdict_of(hunt) == UNTESTED and "did not reach the deadline" in hunt.blind


def test_a_trace_keeps_the_variables_of_the_shell_but_no_secret(prepare, monkeypatch, tmp_path):
    name = prepare("missed-shell-variable/case.yaml", "sync}", "sync} $DB_PASSWORD")
    monkeypatch.setenv("MODE", "no-sync")
    monkeypatch.setenv("DB_PASSWORD", "sesame")
    (found,) = search(name).violations
    assert found.run.trace.header.config["shell_variables"] == "DB_PASSWORD MODE=no-sync"
    trace = found.run.save(tmp_path / "run.jsonl")
    assert "sesame" not in trace.read_text()
    monkeypatch.delenv("MODE")
    assert demi.replay(trace, name).violation == found.violation
    monkeypatch.delenv("DB_PASSWORD")
    with pytest.raises(demi.TargetError, match="DB_PASSWORD"):
        demi.replay(trace, name)


@pytest.mark.parametrize(("pattern", "verdict"), [("*.snap", PASSES), ("*", LOST)])
def test_an_action_prunes_the_disk_of_its_server_and_no_real_file(
    prepare, tmp_path, pattern, verdict
):
    name = prepare("action-deletes-real-file/case.py", "*.snap", f"{pattern} -type f")
    assert verdict_of(search(name)) == verdict
    assert [path.name for path in (tmp_path / "real-data").iterdir()] == ["old.snap"]


def test_a_relative_path_of_an_action_lies_in_the_folder_of_its_server(prepare, tmp_path):
    name = prepare("getcwd/case.toml", "server.py", "plain.py data/log")
    with (tmp_path / name).open("a") as file:
        file.write('admin = { prune = "find . -name log -delete" }\n')
    assert verdict_of(search(name)) == LOST


@pytest.mark.parametrize("case", ["case", "alias", "shared"])
def test_a_native_export_gives_each_node_its_disk_and_its_names(prepare, tmp_path, case):
    require("namespaces")
    name = prepare(f"native-disk/{case}.toml")
    search(name).violations[0].run.save("run.jsonl")
    export = "-m", "demi", "export", "run.jsonl", "--target", name, "--to", "native", "-o", "native"
    subprocess.run([sys.executable, *export], check=True)
    done = subprocess.run([sys.executable, "native/run.py", "-n", "1"], check=False)
    assert done.returncode == 1
