"""`demi fuzz sdn` with what cannot be: an error that says what, where and what next, and no process left."""

from __future__ import annotations

from pathlib import Path

import psutil
import pytest

from .conftest import Demi


@pytest.mark.slow
@pytest.mark.parametrize(
    ("words", "said"),
    [
        (("--command", "python -c exit(3) {port}"), "exited while starting: exit 3"),
        (("--command", "no-such-controller {port}"), "cannot be started"),
        (("--command", "python -c exit(3)"), "no placeholder for its port"),
        (("--app", "lerning"), "did you mean 'learning'?"),
        (("--topology", "net.json"), "no links lead from s1 to s2, s3"),
        (("--topology", "line:2", "--policy", "policy.json"), "unknown host 'h9'"),
        (("--app", "real.py"), "a real socket escaped: socket()"),
    ],
)
def test_what_cannot_be_is_said(demi: Demi, words: tuple[str, ...], said: str) -> None:
    if "real.py" in words:
        pytest.importorskip("os_ken", reason="os-ken is an extra")
    (demi.folder / "net.json").write_text('{"hosts": {"h1": "s1"}, "links": [["s2", "s3"]]}')
    (demi.folder / "policy.json").write_text('{"isolate": [["h1", "h9"]]}')
    (demi.folder / "real.py").write_text(REAL)
    before = {one.pid for one in psutil.process_iter()}
    done = demi("fuzz", "sdn", *words, "--seed", 1, "-n", 1, "--workers", 1)
    text = " ".join(done.text.split())
    assert done.code in (1, 2), text
    assert said in text
    assert "next" in text
    new = [one for one in psutil.process_iter() if one.pid not in before]
    mine = [one for one in new if str(demi.folder) in " ".join(_words(one))]
    _, left = psutil.wait_procs(mine, timeout=10)  # what ends controllers ends just after demi
    assert [_words(one) for one in left] == []


def _words(process: psutil.Process) -> list[str]:
    try:
        return [process.cwd(), *process.cmdline()]
    except psutil.Error:
        return []


REAL = """
from os_ken.base import app_manager

class Real(app_manager.OSKenApp):
    def start(self):
        [kind for kind in object.__subclasses__() if kind.__module__ == "_socket"][0]()
        return super().start()
"""


@pytest.mark.slow
@pytest.mark.needs("ptrace")
def test_a_command_is_measured_watched_and_checked_again(demi: Demi) -> None:
    source = (Path(__file__).parents[1] / "targets/sdn/command_controller.py").read_text("utf-8")
    program = demi.folder / "controller.py"
    program.write_text(source, "utf-8")
    line = next(n for n, text in enumerate(source.splitlines(), 1) if text.endswith("# learns"))
    search = "fuzz", "sdn", "--command", "python3 -S controller.py {port} forgetful", "--seed", 1
    small = "--topology", "line:2", "--inputs", "ping:3 migrate:1", "--count", 6, "-j", 1
    found = demi(*search, *small, "--no-minimize", "--lcov", "lines.lcov")
    assert found.code == 1, found.text
    assert f"DA:{line},1" in (demi.folder / "lines.lcov").read_text("utf-8")
    watched = demi("watch", 1, "--line", f"controller.py:{line}", "in_port")
    assert watched.code == 0 and "c1  in_port = " in watched.text
    assert "h1 is simulated" in demi("shell", 1, "--node", "h1", "--do", "ls").text
    still = demi("again", 1)
    assert still.code == 1 and "--set command= " not in still.text
    program.write_text(source.replace('"forgetful" not in options', "True"), "utf-8")
    assert demi("again", 1).code == 0
