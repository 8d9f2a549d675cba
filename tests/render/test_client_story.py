"""The first screen of a failed script names the fault, the request in flight, and the script's own lines."""

from __future__ import annotations

from pathlib import Path

import pytest

import demi
from demi.core.connection_effects import CONNECTION_FAULT, Effect
from demi.fuzzer.plan import TACTICS_VARIABLE
from demi.render.cause import find_cause
from demi.render.client_story import describe_exit
from demi.render.explanation import Explanation

pytestmark = [pytest.mark.slow, pytest.mark.needs("redis", "ptrace")]

PYTHON = """\
import asyncio
async def call(reader, writer, line):
    writer.write(line + b"\\r\\n")
    return await reader.readline() or await asyncio.Event().wait()
async def main():
    streams = await asyncio.open_connection("localhost", 6379)
    await call(*streams, b"PING")
    print("set up", flush=True)
    for count in (1, 2, 3):
        try:
            async with asyncio.timeout(TIMEOUT):
                assert await call(*streams, b"INCR n") == b":%d\\r\\n" % count
        except TimeoutError:
            pass
        except OSError:
            await asyncio.Event().wait()
asyncio.run(main())
"""
NODE = """\
const socket = (await import("net")).connect(6379, "127.0.0.1").on("error", () => {});
const call = (line) => new Promise((done) => socket.once("data", done).write(line + "\\r\\n"));
const alive = setInterval(() => {}, 60000);
{
  await call("PING");
  console.log("set up");
  for (let i = 0; i < 3; i++)
    await call("INCR n");
  process.exit(0);
}
"""


@pytest.fixture(autouse=True)
def only_drawn_faults(monkeypatch: pytest.MonkeyPatch) -> None:
    """The enumerated effects of a connection would come first, and tell other stories."""
    monkeypatch.setenv(TACTICS_VARIABLE, "-connection,-recovery")


def failure_of(folder: Path, name: str, source: str, faults: list[str]) -> demi.Trace:
    (folder / name).write_text(source)
    command = f"{'python -S' if name.endswith('.py') else 'node'} {folder / name}"
    nodes = {"redis": demi.server("redis"), "app": demi.script(command, ready="set up", within=5)}
    target = demi.processes("client", nodes, faults=faults)
    (found,) = demi.fuzz(target, seed=1, runs=30, strict=True, minimize=False).violations
    return found.run.trace


def lines_of(trace: demi.Trace, words: str) -> list[list[int]]:
    sites = [site for site in find_cause(trace).sites if words in site.what]
    return [[frame.line for frame in site.frames] for site in sites]


def test_a_hang_names_the_fault_and_where_a_task_awaits(tmp_path: Path) -> None:
    trace = failure_of(tmp_path, "client.py", PYTHON.replace("TIMEOUT", "None"), ["cut"])
    assert trace.violation is not None and trace.violation.invariant == "scripts_end"
    assert lines_of(trace, "in the end") in ([[4, 12]], [[16]])
    assert any("is cut" in fact.text for fact in Explanation(trace).facts)


def test_a_late_response_names_the_await_that_timed_out_and_its_timer(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv(TACTICS_VARIABLE, "timeout")
    trace = failure_of(tmp_path, "client.py", PYTHON.replace("TIMEOUT", "1"), [])
    assert [4, 12] in lines_of(trace, "timer expires")
    assert trace.violation is not None and "timer of app" in trace.violation.detail.condition
    assert lines_of(trace, "the error is raised") == [[12, 17]]
    assert describe_exit(trace, trace.violation) == "app ends with exit 1: AssertionError"


@pytest.mark.needs("node")
@pytest.mark.parametrize("has_timer", [True, False])
def test_a_hang_of_node_names_its_await_and_the_listener_that_ignores_the_fault(
    tmp_path: Path, has_timer: bool
) -> None:
    """Without a timer that keeps it running, Node exits with 13."""
    source = NODE if has_timer else NODE.replace("setInterval(() => {}, 60000)", "null")
    trace = failure_of(tmp_path, "client.mjs", source, ["cut"])
    assert lines_of(trace, "in the end")[0] == [8]
    assert lines_of(trace, "connection is lost") == [[1]]


def test_a_hang_names_the_effect_of_a_connection_and_where_a_task_awaits(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv(TACTICS_VARIABLE, "connection")
    trace = failure_of(tmp_path, "client.py", PYTHON.replace("TIMEOUT", "None"), ["cut"])
    (fault,) = [entry for entry in trace if entry.name.label == CONNECTION_FAULT]
    sentence = Effect(fault.msg["effect"]).describe("redis", 45)
    assert any(sentence in fact.text for fact in Explanation(trace).facts)
    assert lines_of(trace, "in the end") in ([[4, 12]], [[16]])
