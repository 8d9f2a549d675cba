"""`demi shell`: files, memory and answers of processes as they were after a step."""

from __future__ import annotations

import asyncio
import json
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from needs import require
from starter import run_demi

import demi
from demi.core.errors import TargetError, UsageError
from demi.core.target import as_target
from demi.debugger.http_question import HttpQuestion
from demi.debugger.stopped_system import StoppedSystem
from demi.engine.loading.loader import load_target
from demi.engine.loading.settings import read_configuration
from demi.interpose.processes.programs.program import Server
from demi.interpose.threads.program import Program
from demi.scheduler.execute import Subject
from demi.scheduler.replay import Driver, replay
from demi.trace.codec import save
from demi.trace.model import Trace

SERVER = """import http.server, threading, sys

def write():
    for line in sys.stdin:
        with open("notes", "a") as file:
            file.write(line)

threading.Thread(target=write, daemon=True).start()
http.server.ThreadingHTTPServer(("", 80), http.server.SimpleHTTPRequestHandler).serve_forever()
"""
CLIENT = (
    'import urllib.request as u; print(u.urlopen("http://{web}/notes").read().decode(), end="")'
)


@pytest.fixture(scope="module")
def subject() -> Iterator[Subject]:
    require("ptrace")
    server = Server([sys.executable, "-S", "-u", "server.py"], files={"server.py": SERVER})
    builder = demi.processes("notes", {"web": server, "other": None})

    @builder.input("web", text=["a"])
    def note(text: str) -> str:
        return text

    target = as_target(builder)
    assert target is not None
    with Subject(target, {}) as made:
        yield made


@pytest.fixture(scope="module")
def trace(subject: Subject) -> Trace:
    driver = Driver(subject)
    for nth, line in enumerate("ab", 1):
        driver.take(f"ext:note(web)#{nth}", {"text": line})
    return driver.trace()


@pytest.mark.slow
def test_files_and_answers_are_those_of_the_step(
    subject: Subject, trace: Trace, tmp_path: Path
) -> None:
    stopped = StoppedSystem(subject, trace, 1)
    stopped.copy_files("web", tmp_path / "web")
    assert (tmp_path / "web" / "notes").read_text() == "a\n"
    lines: list[str] = []
    done = stopped.ask("", f"{sys.executable} -S -c '{CLIENT}'", lines.append)
    assert (stopped.default_query_node, lines, done.code) == ("other", ["a"], 0)
    assert stopped.ask("web", "sh -c 'exit 3'", lines.append).code == 3
    with pytest.raises(UsageError, match="no node 'wbe'"):
        stopped.ask("web", "echo {wbe}", lines.append)
    with pytest.raises(TargetError, match="no program runs on other"):
        stopped.write_cores("other", tmp_path)
    assert replay(subject, trace).divergence is None  # the recorded run is as it was


@pytest.mark.slow
def test_the_command(trace: Trace, tmp_path: Path) -> None:
    save(trace, tmp_path / "notes.jsonl")
    (tmp_path / "target.py").write_text(
        f"""import sys, demi
server = demi.Server([sys.executable, "-S", "-u", "server.py"], files={{"server.py": {SERVER!r}}})
target = demi.processes("notes", {{"web": server, "other": None}})

@target.input("web", text=["a"])
def note(text):
    return text
"""
    )
    words = ["--json", "shell", "notes.jsonl", "--target", "target.py", "--at", "1"]
    done = run_demi(
        [*words, "--do", "cat notes", "--ask", "echo {web}"], tmp_path, dict(os.environ), 60
    )
    visit, said, asked, shell, _ = [json.loads(line) for line in done.stdout.splitlines()]
    assert (visit["step"], visit["node"], said["text"]) == (1, "web", "10.0.0.1")
    assert (asked["code"], asked["lines"], shell["text"]) == (0, ["10.0.0.1"], "a\n")


@pytest.mark.slow
def test_a_question_that_ends_a_node_says_so(tmp_path: Path) -> None:
    require("ptrace")
    server = "import os, socket; socket.create_server(('', 80)).accept()[0].recv(9); os.abort()"
    (tmp_path / "target.py").write_text(
        f"""import sys, demi
server = demi.Server([sys.executable, "-S", "-c", {server!r}])
target = demi.processes("aborts", {{"web": server, "other": None}})

@target.input("other", text=["a"])
def note(text):
    return f"echo {{text}}"
"""
    )
    target = load_target(str(tmp_path / "target.py"), read_configuration(tmp_path)).target
    with Subject(target, {}) as subject:
        driver = Driver(subject)
        driver.take("ext:note(other)#1", {"text": "a"})
        save(driver.trace(), tmp_path / "aborts.jsonl")
    asks = (
        "import socket; s = socket.create_connection(('{web}', 80)); s.send(b'a'); print(s.recv(9))"
    )
    words = ["shell", "aborts.jsonl", "--target", "target.py"]
    question = f'{sys.executable} -S -c "{asks}"'
    done = run_demi([*words, "--ask", question], tmp_path, dict(os.environ), 60)
    _, answer, crashed, ended, *_ = done.stdout.splitlines()
    assert answer == "b''" and ended.startswith("ended     exit 0, ")
    assert crashed == "crashed   web has exited with SIGABRT: no output"


@pytest.mark.slow
@pytest.mark.needs("gdb")
def test_gdb_reads_the_threads_of_a_core_file(
    subject: Subject, trace: Trace, tmp_path: Path
) -> None:
    (core,) = StoppedSystem(subject, trace, 2).write_cores("web", tmp_path)
    words = ["gdb", "-nx", "-batch", "-ex", "thread apply all bt", core.program, str(core.path)]
    said = subprocess.run(
        words, capture_output=True, text=True, check=True, env={**os.environ, "DEBUGINFOD_URLS": ""}
    ).stdout
    assert core.threads == 2 and len(re.findall(r"^Thread \d", said, re.M)) == 2
    assert re.search(r"#0 .* (__GI_)?_*p?poll ", said), said
    assert core.size < 50_000_000


def test_files_of_python_nodes_are_written_out(tmp_path: Path) -> None:
    (tmp_path / "writer.py").write_text(
        "import time\n\ndef main():\n    open('notes', 'w').write('a')\n    time.sleep(5)\n"
    )
    target = as_target(demi.programs("writer", {"n": Program(f"{tmp_path}/writer.py:main")}))
    assert target is not None
    with Subject(target, {}) as subject:
        driver = Driver(subject)
        driver.take(driver.enabled[0])
        stopped = StoppedSystem(subject, driver.trace(), 1)
        stopped.copy_files("n", tmp_path / "n")
        assert (tmp_path / "n" / "notes").read_text() == "a"
        with pytest.raises(TargetError, match="runs no processes"):
            stopped.ask("n", "true", print)


async def serve(host: Any) -> None:
    """A service that counts what it is asked."""

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        method, path, _ = (await reader.readline()).decode().split()
        size = 0
        while (line := await reader.readline()).strip():
            if line.startswith(b"Content-Length"):
                size = int(line.split(b":")[1])
        body = await reader.readexactly(size)
        host.state.append(path)
        said = f"{len(host.state)} {method} {path} {body.decode()}".encode()
        writer.write(b"HTTP/1.1 201 Created\r\nContent-Length: %d\r\n\r\n%s" % (len(said), said))
        writer.close()

    host.state = []
    server = await asyncio.start_server(answer, "0.0.0.0", 80)
    await server.serve_forever()


def test_asyncio_services_are_asked_by_http(tmp_path: Path) -> None:
    builder = demi.services("counting", {"web": serve, "ann": None})

    @builder.input("ann", path=["/a"])
    async def visit(host: Any, path: str) -> None:
        await HttpQuestion(f"http://web{path}")(host, None)

    target = as_target(builder)
    assert target is not None
    with Subject(target, {}) as subject:
        driver = Driver(subject)
        driver.take("ext:visit(ann)#1", {"path": "/a"})
        while driver.enabled:
            driver.take(driver.enabled[0])
        lines: list[str] = []
        stopped = StoppedSystem(subject, driver.trace(), len(driver.entries))
        done = stopped.ask("", "POST http://web/b?c=1 body", lines.append)
        assert (done.code, lines) == (201, ["2 POST /b?c=1 body"])
        assert stopped.ask("", "http://web:81/", lines.append).code is None
        assert lines[-1].startswith("ConnectionRefusedError")
        for wrong, why in (("http://wbe/", "no node 'wbe'"), ("ls", "'ls' is not a request")):
            with pytest.raises(UsageError, match=why):
                stopped.ask("", wrong, lines.append)


def test_a_question_does_not_let_the_pending_messages_of_other_nodes_arrive() -> None:
    builder = demi.services("counting", {"web": serve, "ann": None})

    @builder.input("ann", path=["/a"])
    async def visit(host: Any, path: str) -> None:
        await HttpQuestion(f"http://web{path}")(host, None)

    with Subject(as_target(builder), {}) as subject:
        driver = Driver(subject)
        driver.take("ext:visit(ann)#1", {"path": "/a"})  # its request is still in flight
        lines: list[str] = []
        done = StoppedSystem(subject, driver.trace(), 1).ask("", "http://web/b", lines.append)
        assert (done.code, done.released, lines) == (201, 0, ["1 GET /b "])
