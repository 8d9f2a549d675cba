"""A finding replays for another user, and is found again where its trace diverges."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from demi.interpose.processes.programs.mounts import can_make_common_folder
from demi.render.cause import find_cause
from demi.trace.codec import load

from .conftest import ENVIRONMENT

pytestmark = [pytest.mark.slow, pytest.mark.needs("ptrace")]
DEFECT = "    values = values[1:]"
TRACE = "found.jsonl", "--target", "odd.py"


def edit(demi, name, old, new):
    text = (demi.folder / name).read_text()
    assert old in text
    demi.write(name, text.replace(old, new))


def record(demi, *options):
    """Leave only a project and a trace, whose server logs its folder and whose client has a library."""
    shutil.copytree(Path(__file__).with_name("night"), demi.folder, dirs_exist_ok=True)
    start = f"print(os.getcwd(), '/home/alice/lib', flush=True)\nif again:\n{DEFECT}\nlink = "
    edit(demi, "server.py", "link = ", start)
    edit(demi, "odd.py", 'lambda odd: f"python3 -S server.py {odd}"', '"python3 -S server.py none"')
    edit(demi, "odd.py", 'settings={"odd": "none"},', "")
    edit(demi, "odd.py", "import demi", "import demi, library")
    edit(
        demi,
        "odd.py",
        "        link.settimeout",
        "        library.greet(link, host)\n        link.settimeout",
    )
    demi.write("library.py", "def greet(link, host):\n    link.sendto(b'release 1', (host, 9))\n")
    assert demi("fuzz", "odd.py", "--seed", 1, "-j", 1, *options).code == 1
    (trace,) = demi.folder.glob(".demi/traces/*.jsonl")
    trace.rename(demi.folder / TRACE[0])
    for folder in ".demi", "traces":
        shutil.rmtree(demi.folder / folder)
    return load(demi.folder / TRACE[0])


def test_another_client_is_no_dead_end_and_the_lead_stays(demi):
    original = record(demi)
    edit(demi, "library.py", "link.sendto(b'release 1'", "for _ in 1, 2: link.sendto(b'release 2'")
    assert demi("replay", *TRACE).code == 4
    debugged = demi("--json", "debug", *TRACE, "--do", "where")
    assert debugged.code == 0 and DEFECT.strip() in debugged.last("debug")["text"]
    (saved,) = demi.traces()
    assert find_cause(load(saved)).deciding.line == find_cause(original).deciding.line
    assert demi("replay", saved, *TRACE[1:]).code == 1
    assert "values" in demi("shell", *TRACE, "--node", "n1", "--do", "ls").out
    for command in "debug", "shell":
        refused = demi("--json", command, *TRACE, "--at", len(original) - 1, "--do", "where")
        assert refused.code == 4 and not any(one["type"] == command for one in refused.json)
    assert demi.traces() == [saved]
    assert demi("minimize", *TRACE).code == 0
    assert load(demi.folder / TRACE[0]) == original


def test_a_divergence_shows_both_messages_and_blames_nothing_without_evidence(demi):
    assert record(demi, "--no-minimize").header.versions["libc"]
    edit(demi, "library.py", "release 1", "release 2")
    found = demi("--json", "replay", *TRACE).last("divergence")
    assert "release 1" in found["expected"] and "release 2" in found["got"]
    assert not any(claim in found["cause"] + found["text"] for claim in ("threads", "has changed"))
    assert demi("replay", *TRACE, "--lenient").code == 1
    assert demi("replay", *demi.traces(), *TRACE[1:]).code == 1
    edit(demi, "server.py", "import os", "import os  # edited")
    assert "server.py" in demi("--json", "replay", *TRACE).last("divergence")["cause"]


def test_a_failure_that_is_not_found_again_exits_with_4(demi):
    demi("init", "actor")
    assert demi("fuzz", "my_actor.py", "--seed", 1, "-j", 1).code == 1
    edit(demi, "my_actor.py", '"add" if self.atomic else "read"', '"add"')
    for words in ("debug", 1, "--do", "where"), ("shell", 1, "--do", "ls"), ("minimize", 1):
        assert demi(*words).code == 4


@pytest.mark.needs("openssl")
def test_a_stray_certificate_changes_nothing_and_exports_show_no_home(demi):
    record(demi, "--no-minimize")
    request = "openssl req -x509 -newkey ed25519 -nodes -subj /CN=a -keyout a.key -out a.crt"
    subprocess.run(request.split(), cwd=demi.folder, check=True, capture_output=True)
    replayed = demi("minimize", *TRACE, "--max-replays", 1, "-o", "again.jsonl")
    assert (
        replayed.code == 0 and "start_date" not in load(demi.folder / "again.jsonl").header.config
    )
    assert "/home/alice" in (demi.folder / TRACE[0]).read_text()
    page = demi("export", TRACE[0], "--to", "html").out
    assert "~/lib" in page and "alice" not in page + demi("report", TRACE[0]).out


def test_what_is_missing_is_named_with_its_version(demi):
    record(demi, "--no-minimize")
    edit(
        demi,
        TRACE[0],
        '"versions":{',
        '"versions":{"absent-py":"2.17.0","absent-server":"build 0badcafe",',
    )
    edit(demi, "odd.py", "python3 -S", "absent-server")
    error = demi("--json", "debug", *TRACE).last("error")
    assert "absent-py 2.17.0" in error["what"] and "absent-server build 0badcafe" in error["what"]


def test_a_trace_replays_under_another_user_id_in_another_folder(demi, tmp_path_factory):
    other_user = ["unshare", "--user", f"--map-user={os.getuid() + 70_001}", "--map-group=70001"]
    probe = [*other_user, "unshare", "-Urm", "mount", "-t", "tmpfs", "none", "/var/local"]
    if not (can_make_common_folder() and shutil.which("unshare")) or subprocess.call(probe):
        pytest.skip("this system allows no mounts")
    record(demi, "--no-minimize")
    copy = tmp_path_factory.mktemp("colleague")
    shutil.copytree(demi.folder, copy / "project")
    command = [*other_user, sys.executable, "-m", "demi", "replay", *TRACE]
    environment = ENVIRONMENT | {"TMPDIR": str(copy)}
    done = subprocess.run(
        command, cwd=copy / "project", env=environment, capture_output=True, check=False
    )
    assert done.returncode == 1 and b"identical" in done.stdout, done
