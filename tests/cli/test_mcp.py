"""`demi mcp`, asked by the client of the package that agents use; its answers are those of `--json`."""

from __future__ import annotations

import asyncio
import signal
import subprocess
import sys
from collections.abc import Callable, Coroutine
from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from .conftest import Demi

if find_spec("mcp") is None:
    pytest.skip("needs the extra mcp", allow_module_level=True)
if TYPE_CHECKING:
    from mcp import Client

Asked = Callable[["Client"], Coroutine[Any, Any, None]]


def talk(folder: Path, asked: Asked) -> None:
    """A client that starts the server as an agent does."""
    from mcp import Client, StdioServerParameters  # a second for each process that collects tests

    how = StdioServerParameters(
        command=sys.executable, args=["-m", "demi", "mcp"], cwd=folder, env={"NO_COLOR": "1"}
    )

    async def session() -> None:
        async with Client(how) as client:
            await asked(client)

    asyncio.run(asyncio.wait_for(session(), 300))


@pytest.mark.slow
def test_an_agent_finds_and_looks_into_a_violation(demi: Demi) -> None:
    told: list[str] = []

    async def note(progress: float, total: float | None, message: str | None) -> None:
        told.append(message or "")

    async def ask(client: Client) -> None:
        async def answer(tool: str, **arguments: object) -> list[dict[str, Any]]:
            given = await client.call_tool(tool, arguments, progress_callback=note)
            assert given.structured_content is not None, given
            lines: list[dict[str, Any]] = given.structured_content["result"]
            assert lines[-1]["type"] == "summary"
            assert given.is_error == (lines[-1]["exit"] == 2)
            return lines

        tools = {tool.name: tool.annotations for tool in (await client.list_tools()).tools}
        assert tools["view"].read_only_hint and tools["debug"].destructive_hint
        found = await answer("hunt", target="toy.py", seed=1, settings={"forgetful": "true"})
        violation = next(line for line in found if line["type"] == "violation")
        trace = violation["minimized"]["saved"]
        steps = [line for line in await answer("view", trace=trace) if line["type"] == "event"]
        assert len(steps) == violation["minimized"]["after"]
        choices = (await answer("what_if", trace=trace, step="1", target="toy.py"))[-2]
        assert choices["recorded"] == steps[0]["id"]
        about = {"trace": str(violation["finding"]["id"])}
        typed = await answer("debug", commands=["p 6 * 7"], **about)
        assert "42" in typed[-2]["text"]
        refused = await answer("watch", expressions=["x"], condition="x", writes=True, **about)
        assert "need --line" in refused[0]["what"]
        missing = await answer("view", trace="none.jsonl")
        assert (missing[0]["type"], missing[-1]["exit"]) == ("error", 2)

    talk(demi.folder, ask)
    assert told


@pytest.mark.slow
@pytest.mark.needs("ptrace")
def test_an_agent_searches_a_projects_own_tests(demi: Demi) -> None:
    for name in ("seats_app.py", "test_seats_app.py", "test_poller.py"):
        demi.write(name, (Path(__file__).parents[2] / "examples" / name).read_text("utf-8"))

    async def ask(client: Client) -> None:
        for tool, file in (("races", "test_seats_app.py"), ("test", "test_poller.py")):
            given = await client.call_tool(
                tool, {"command": [sys.executable, "-m", "pytest", file]}
            )
            assert given.structured_content is not None and not given.is_error, given
            *lines, summary = given.structured_content["result"]
            assert summary["exit"] == 1
            assert {"violation", "flaky"} & {line["type"] for line in lines}

    talk(demi.folder, ask)


@pytest.mark.slow
@pytest.mark.needs("ptrace")
def test_an_empty_word_is_kept_and_an_unknown_argument_refused(demi: Demi) -> None:
    demi.write("words.py", 'import sys\nassert sys.argv[1:] == ["--prefix", "", "x"]\n')

    async def ask(client: Client) -> None:
        for words, has_failed in (["--prefix", "", "x"], False), (["--prefix", "x"], True):
            given = await client.call_tool("test", {"command": ["python3", "words.py", *words]})
            assert given.structured_content is not None
            assert (given.structured_content["result"][-1]["exit"] == 1) == has_failed
        refused = await client.call_tool("hunt", {"target": "toy.py", "set": {"nodes": "2"}})
        assert refused.is_error and "no argument 'set'" in str(refused.content)
        assert not (await client.call_tool("targets", {"name": ""})).is_error

    talk(demi.folder, ask)


@pytest.mark.slow
def test_ctrl_c_ends_it(demi: Demi) -> None:
    server = subprocess.Popen(
        demi.argv("mcp"),
        cwd=demi.folder,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
    )
    assert server.stdin and server.stdout and server.stderr
    hello = (
        b'{"jsonrpc": "2.0", "id": 1, "method": "initialize", "params": {"protocolVersion": "2025-06-18",'
        b' "capabilities": {}, "clientInfo": {"name": "test", "version": "1"}}}\n'
    )
    server.stdin.write(hello)
    server.stdin.flush()
    assert b'"demi"' in server.stdout.readline()
    server.send_signal(signal.SIGINT)
    assert server.wait(20) == 130
    assert b"Traceback" not in server.stderr.read()
