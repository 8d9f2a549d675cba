"""A trace states its machine, and only one of a later machine is refused."""

import asyncio
import json
import subprocess
import sys
from dataclasses import replace

import pytest

import demi
from demi.core.errors import ExitCode
from demi.machine.version import MACHINE_VERSION
from tests.machine.default_run import record_default_run

TWO_SENDERS = """
import asyncio, demi
async def listen():
    await asyncio.start_server(lambda reader, writer: writer.close(), port=7000)
async def dial():
    await asyncio.sleep(1)
    await asyncio.open_connection("a", 7000)
target = demi.services("dials", {"a": listen, "b": dial, "c": dial})
"""


async def wake_up():
    await asyncio.sleep(1)


def with_machine(trace, machine):
    extra = {**trace.header.extra, "machine": machine}
    return replace(trace, header=replace(trace.header, extra=extra))


def test_only_a_trace_of_a_later_machine_is_refused():
    target = demi.services("waking", {"a": wake_up}).target
    trace = record_default_run(target)
    assert trace.header.machine == MACHINE_VERSION
    assert demi.replay(with_machine(trace, 1), target).divergence == ""
    with pytest.raises(demi.TargetError, match=f"machine version {MACHINE_VERSION + 1}"):
        demi.replay(with_machine(trace, MACHINE_VERSION + 1), target)


@pytest.mark.slow
def test_an_exploration_of_an_earlier_machine_starts_over(tmp_path):
    (tmp_path / "dials.py").write_text(TWO_SENDERS)
    file = tmp_path / "rest.json"

    def explore(*options):
        words = ["--json", "explore", "dials.py", "--algorithm", "source", "--resume", "rest.json"]
        command = [sys.executable, "-m", "demi", *words, *options]
        done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
        assert done.returncode != ExitCode.USAGE, done.stdout
        return json.loads(done.stdout.splitlines()[-1])["executions"]

    whole = explore()
    assert explore("--max-executions", "1") == 1 < whole
    saved = json.loads(file.read_text())
    file.write_text(json.dumps({**saved, "machine": MACHINE_VERSION - 1, "stack": "outdated"}))
    assert explore() == whole
