"""`demi debug --listen`: an editor stops in a step of a recorded run, by the Debug Adapter Protocol."""

from __future__ import annotations

import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from adapter_client import AdapterClient

from demi.core.errors import UsageError
from demi.debugger.editor import wait_for_editor

ROOT = Path(__file__).parents[2]
SERVER = str(ROOT / "examples/bank_server.py")
BANK = ("traces/threads/bank.min.jsonl", "--target", "examples/bank.py")


@contextmanager
def debugged(port: int) -> Iterator[subprocess.Popen[str]]:
    words = [sys.executable, "-m", "demi", "debug", *BANK, "--listen", str(port)]
    with subprocess.Popen(words, cwd=ROOT, text=True, stdout=-1, stderr=-1) as process:
        try:
            yield process
        finally:
            process.kill()


@pytest.mark.slow
def test_an_editor_stops_at_the_step_and_at_its_breakpoints() -> None:
    pytest.importorskip("debugpy", reason="debugpy is an extra")
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        port = taken.getsockname()[1]
        with debugged(port) as process:
            _, said = process.communicate(timeout=60)
            assert process.returncode == 2 and f"cannot listen on port {port}" in said
    with debugged(port) as process:
        assert process.stdout is not None
        assert f"127.0.0.1:{port}" in process.stdout.readline()
        assert f'"port": {port}' in process.stdout.readline()
        editor = AdapterClient(port, {SERVER: [33]})
        name, line, values = editor.stopped()  # a breakpoint, on the way to the step
        assert (name, line, values["before"]) == ("transfer", 33, "100")
        editor.go("continue")
        name, line, _ = editor.stopped()
        assert (name, line) == ("transfer", 33)
        editor.go("continue")
        editor.end()
        said, _ = process.communicate(timeout=60)
        assert process.returncode == 0
        assert "as recorded: MoneyKept" in said


def test_debugpy_is_missing(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "debugpy", None)
    with pytest.raises(UsageError, match=r"debugpy is not installed.*demi-debugger\[editor\]"):
        wait_for_editor(1, lambda: None)
