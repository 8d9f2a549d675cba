"""The tools of `demi mcp`: each runs one command with `--json` and gives its lines.

A command is a process, so a target that hangs, prints or breaks harms neither the server nor
the next question; what an agent may do is what the commands do, and a question that is given up ends its
command as Ctrl-C does, which keeps what was found.

Not here: the protocol, which is that of the package `mcp`.
"""

from __future__ import annotations

import asyncio
import json
import os
import signal
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Annotated, Any

from mcp.server.mcpserver import Context, MCPServer
from pydantic import Field

from demi import __version__
from demi.core.errors import ExitCode

PATIENCE = 10.0  # seconds that a command has to end by itself
LINES_MAX = 1_000  # of one answer: more is not read by anybody
INSTRUCTIONS = """demi finds the order of messages, timers and failures that breaks a distributed system,
and makes it short. Begin with `targets`, then `hunt`; a violation names its trace file, which the other tools
take. Runs repeat exactly, so `watch`, `debug` and `what_if` answer any question afterwards."""

Answer = list[dict[str, Any]]
"""What the command says with `--json`, line by line; the last is its summary."""
Trace = Annotated[str, Field(description="A trace file, as a violation names it.")]
Target = Annotated[
    str,
    Field(description="Where the name in the trace does not identify it: a name or file.py."),
]
Step = Annotated[str, Field(description="A step: its number or its event id.")]
Node = Annotated[str, Field(description="The name of a node.")]
Settings = Annotated[
    dict[str, str] | None, Field(description="Settings of the target, as `targets` lists them.")
]


_running: set[asyncio.subprocess.Process] = set()


class _Command:
    """One command, whose progress the agent sees."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._told = 0

    async def run(self, *words: object) -> Answer:
        process = await asyncio.create_subprocess_exec(
            sys.executable, "-m", "demi", "--json", *(str(word) for word in words if word != ""),
            stdin=asyncio.subprocess.DEVNULL, stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE, limit=1 << 26,
        )  # fmt: skip
        assert process.stdout is not None and process.stderr is not None
        _running.add(process)
        try:
            answer, said = await asyncio.gather(
                self._answer(process.stdout), self._progress(process.stderr)
            )
            await process.wait()
        finally:
            await _end(process)
            _running.discard(process)
        return answer or [{"type": "error", "what": said or "the command said nothing"}]

    async def _answer(self, stream: asyncio.StreamReader) -> Answer:
        lines: Answer = []
        left = 0
        async for line in stream:
            if len(lines) == LINES_MAX:
                lines.pop()
                left += 1
            lines.append(json.loads(line))
        if left:
            what = f"{left} lines are left out before the last: ask for less, such as some steps"
            lines.insert(-1, {"type": "note", "text": what})
        return lines

    async def _progress(self, stream: asyncio.StreamReader) -> str:
        """What the command says to people is how far it is; the last of it, for one that fails."""
        last = ""
        async for line in stream:
            last = line.decode("utf-8", "replace").strip() or last
            self._told += 1
            await self._context.report_progress(self._told, message=last)
        return last


async def _end(process: asyncio.subprocess.Process) -> None:
    """A command that nobody waits for stops as by Ctrl-C."""
    if process.returncode is not None:
        return
    with suppress(ProcessLookupError):
        process.send_signal(signal.SIGINT)
        with suppress(TimeoutError):
            await asyncio.wait_for(process.wait(), PATIENCE)
            return
        process.kill()


def _options(target: str = "", settings: Mapping[str, str] | None = None) -> list[str]:
    named = ["--target", target] if target else []
    return [*named, *(f"--set={name}={value}" for name, value in (settings or {}).items())]


def _given(**options: object) -> list[str]:
    """Options that the agent has given."""
    return [f"--{name}={value}" for name, value in options.items() if value not in (None, "")]


async def targets(context: Context, name: str = "") -> Answer:
    """List the systems under test that are known, or the inputs, settings and known bugs of one."""
    return await _Command(context).run("targets", name)


async def hunt(
    context: Context,
    target: Annotated[
        str, Field(description="A name from `targets`, or a file.py of the project.")
    ],
    seconds: Annotated[int, Field(description="The longest it may take.", ge=1)] = 60,
    seed: Annotated[int | None, Field(description="The first run; the same one repeats.")] = None,
    settings: Settings = None,
) -> Answer:
    """Run a target in many random orders until something breaks; the violation is minimized and saved."""
    options = [*_given(seed=seed), *_options(settings=settings)]
    return await _Command(context).run("fuzz", target, f"--max-time={seconds}s", *options)


async def minimize(
    context: Context, trace: Trace, target: Target = "", seconds: int = 60
) -> Answer:
    """Remove every event from a trace that its violation does not need."""
    options = [f"--max-time={seconds}s", *_options(target)]
    return await _Command(context).run("minimize", trace, *options)


async def view(
    context: Context, trace: Trace, first: int = 1, last: int = 100, filter: str = ""
) -> Answer:
    """The steps of a trace: who sent what to whom, what it changed, and what broke.

    filter: only matching steps, as in `node:n1 term>=2`.
    """
    return await _Command(context).run(
        "view", trace, "--plain", f"--from={first}", f"--to={last}", *_given(filter=filter)
    )


async def what_if(
    context: Context, trace: Trace, step: Step, event: str = "", target: Target = ""
) -> Answer:
    """Run a trace with another event in place of a step.  Without an event: which ones could happen."""
    return await _Command(context).run("what-if", trace, event, f"--at={step}", *_options(target))


async def watch(
    context: Context,
    trace: Trace,
    expressions: Annotated[
        Sequence[str],
        Field(
            description="As in `n1.role`; with `node`, variables of a program that is no Python."
        ),
    ],
    node: Node = "",
    line: Annotated[str, Field(description="FILE:LINE: print them whenever it is reached.")] = "",
    target: Target = "",
) -> Answer:
    """What expressions were over a whole recorded run, or who wrote to a variable, and in which step."""
    options = [*_given(node=node, line=line), *_options(target)]
    return await _Command(context).run("watch", trace, *options, "--", *expressions)


async def debug(
    context: Context,
    trace: Trace,
    commands: Annotated[
        Sequence[str],
        Field(description="For pdb, or gdb for programs that are no Python: `p self.term`, `bt`."),
    ],
    step: Step = "",
    node: Node = "",
    target: Target = "",
) -> Answer:
    """Stop a node of a recorded run in a debugger at a step, and see what its commands print."""
    typed = [f"--do={one}" for one in commands]
    return await _Command(context).run(
        "debug", trace, *_given(at=step, node=node), *typed, *_options(target)
    )


TOOLS = (targets, hunt, minimize, view, what_if, watch, debug)


def make_server() -> MCPServer:
    """All tools."""
    server = MCPServer("demi", instructions=INSTRUCTIONS, version=__version__, log_level="WARNING")
    for tool in TOOLS:
        server.tool()(tool)
    return server


def serve() -> int:
    """Until the agent closes standard input, or Ctrl-C; the exit code."""
    return asyncio.run(_serve())


async def _serve() -> int:
    stopped = asyncio.Event()
    for number in (signal.SIGINT, signal.SIGTERM):
        asyncio.get_running_loop().add_signal_handler(number, stopped.set)
    server = asyncio.create_task(make_server().run_stdio_async())
    stop = asyncio.create_task(stopped.wait())
    await asyncio.wait([server, stop], return_when=asyncio.FIRST_COMPLETED)
    await asyncio.gather(*(_end(process) for process in [*_running]))
    if not server.done():
        os._exit(ExitCode.INTERRUPTED)  # a thread reads standard input, and cannot be ended
    stop.cancel()
    await server
    return ExitCode.OK
