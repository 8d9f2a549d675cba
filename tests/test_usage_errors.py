"""Whatever a user mistypes leaves the process as it was: clocks, signals, modules, garbage collection."""

from __future__ import annotations

import asyncio
import builtins
import gc
import importlib
import inspect
import io
import os
import random
import signal
import socket
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import redirect_stderr, redirect_stdout
from functools import partial
from pathlib import Path
from typing import Any

import click
import pytest
from typer.main import get_command

import demi
from demi.cli.app import make_app
from demi.cli.main import perform
from demi.core.errors import DemiError, ExitCode
from demi.interpose.python.sandbox import allowed

SYSTEMS = {
    "actors": """
class First(demi.Node):
    def on_start(self, ctx):
        ctx.send("b", "hello")

class Second(demi.Node):
    def on_message(self, ctx, sender, message):
        raise ValueError("not this")

target = demi.actors("pair", {"a": First, "b": Second})
""",
    "services": """
async def first(host):
    await asyncio.sleep(1)
    _, writer = await asyncio.open_connection("b", 9000)
    writer.write(b"hello\\n")

async def second(host):
    heard = asyncio.Event()
    await asyncio.start_server(lambda reader, writer: heard.set(), "0.0.0.0", 9000)
    await heard.wait()
    raise ValueError("not this")

target = demi.services("pair", {"a": first, "b": second})
""",
    "programs": """
def first():
    time.sleep(1)
    socket.create_connection(("b", 9000)).sendall(b"hello")

def second():
    socket.create_server(("0.0.0.0", 9000)).accept()[0].recv(5)
    raise ValueError("not this")

target = demi.programs("pair", {"a": f"{__file__}:first", "b": f"{__file__}:second"})
""",
}
FILE = "pair.py"
TRACE = "run.jsonl"
LOADED = "demi_target_"  # files that a command has read as targets; the next one reads them anew


@pytest.fixture(params=SYSTEMS)
def pair(
    request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Iterator[Any]:
    """A system of which a node fails, in a folder of its own, and there a run that shows it."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    Path(FILE).write_text(f"import asyncio, socket, time\nimport demi\n{SYSTEMS[request.param]}")
    sys.modules.pop("pair", None)
    target = importlib.import_module("pair").target
    (found,) = demi.fuzz(target, runs=20, minimize=False).violations
    found.run.save(TRACE)
    yield target


def state() -> dict[str, object]:
    """What interception replaces in a process, and what a hunt sets."""
    return {
        "gc": (gc.isenabled(), gc.get_threshold()),
        "signals": [signal.getsignal(one) for one in sorted(signal.valid_signals())],
        "timer": signal.getitimer(signal.ITIMER_REAL),
        "clocks": [getattr(time, name) for name in ("time", "monotonic", "perf_counter", "sleep")],
        "random": (random.random, random.getrandbits, random.getstate()),
        "import": builtins.__import__,
        "finders": list(sys.meta_path),
        "modules": {name: one for name, one in sys.modules.items() if not name.startswith(LOADED)},
        "members": (socket.socket, threading.Thread, threading.Lock, asyncio.sleep),
        "loop": asyncio.get_event_loop_policy(),
        "files": (sys.stdout, sys.stderr, builtins.open),
        "folder": os.getcwd(),
        "variables": dict(os.environ),
        "threads": threading.enumerate(),
        "tracing": (sys.gettrace(), sys.getprofile(), sys.getrecursionlimit()),
        "hooks": (sys.excepthook, threading.excepthook, sys.unraisablehook),
        "allowed": allowed(),
    }


def changes(before: dict[str, Any]) -> dict[str, Any]:
    """What is not as it was; modules may have come, but none may have gone or be another."""
    now: dict[str, Any] = state()
    modules = now["modules"]
    now["modules"] = {name: modules.get(name) for name in before["modules"]}
    return {part: (before[part], now[part]) for part in now if now[part] != before[part]}


# ---- the Python interface

SETTINGS = {"typo": 1}
MISTAKES: dict[str, Callable[[Any], object]] = {
    "no target": lambda target: demi.fuzz("typo"),
    "no file": lambda target: demi.fuzz("typo.py"),
    "bound": lambda target: demi.explore(target, bounds={"stepz": 3}),
    "input": lambda target: demi.explore(target, inputs=[demi.input("nobody", "typo")]),
    "trace": lambda target: demi.load("typo.jsonl", target),
    "replayed setting": lambda target: demi.replay(TRACE, target, settings=SETTINGS),
    "pipeline": lambda target: demi.minimize(TRACE, target, pipeline="typo"),
}
WRONG: dict[str, Any] = {
    **dict.fromkeys(("bug", "strategy", "expect", "algorithm"), "typo"),
    **dict.fromkeys(("invariants", "ignore"), ("typo",)),
    "settings": SETTINGS,
}


def interface() -> Iterator[tuple[str, Callable[[Any], object]]]:
    """Each mistake with its name."""
    yield from MISTAKES.items()
    for function in (demi.fuzz, demi.explore):
        known = inspect.signature(function).parameters
        for name, value in WRONG.items():
            if name in known:
                yield f"{function.__name__} {name}", partial(function, **{name: value})


@pytest.mark.slow
def test_a_mistake_in_a_call_leaves_the_process_as_it_was(pair: Any) -> None:
    before = state()
    for name, mistake in interface():
        try:
            mistake(pair)
        except DemiError as error:
            assert str(error), name
        else:
            pytest.fail(f"{name}: no error")
        assert changes(before) == {}, name


# ---- commands

OF_TARGETS = ("run", "fuzz", "explore", "induct", "decide", "check")
OF_TRACES = (
    "replay",
    "debug",
    "watch",
    "why",
    "shell",
    "what-if",
    "minimize",
    "view",
    "export",
    "report",
)
MORE = {"watch": ["x"], "what-if": ["1"], "view": ["--plain"], "diff": [TRACE, TRACE]}
OTHERS = (
    "init",
    "targets",
    "resilience",
    "findings",
    "diff",
    "import",
    "learn",
    "check-history",
    "demo",
)
NOT_HERE = ("--on", "--listen")  # what they name is an address
FREE = (
    "--out",
    "-o",
    "--link",
    "--do",
    "--ask",
    "--resume",
    "--filter",
    "--target",
    "--core",
    "--emit-test",
)
"""Any text may be right: what it names is made, or asked for later."""


def commands() -> Iterator[list[str]]:
    """Each option of each command with a wrong value; then no such option, and no such file."""
    known: Any = get_command(make_app())
    for name in (*OF_TARGETS, *OF_TRACES, *OTHERS):
        subject = [FILE] if name in OF_TARGETS else [TRACE] if name in OF_TRACES else []
        words = [name, *subject, *MORE.get(name, [])]
        for option in known.commands[name].params:
            takes_value = isinstance(option, click.Option) and not option.is_flag
            if takes_value and option.opts[-1] not in NOT_HERE + FREE:
                yield [*words, option.opts[-1], "typo"]
        yield [*words, "--typo"]
        if subject:
            yield [name, f"typo-{subject[0]}", *MORE.get(name, [])]


@pytest.mark.slow
def test_a_mistake_in_a_command_leaves_the_process_as_it_was(pair: Any) -> None:
    mistakes = list(commands())  # which imports all commands
    before = state()
    for words in mistakes:
        said = io.StringIO()
        with redirect_stdout(said), redirect_stderr(said):
            code = perform(words)
        assert code == ExitCode.USAGE, (words, code, said.getvalue())
        assert changes(before) == {}, words
