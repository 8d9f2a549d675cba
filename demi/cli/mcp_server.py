"""The tools of `demi mcp`. Each runs one command with `--json` and returns its messages.

Every command is a process, so a target that hangs, prints or crashes harms neither the server nor
the next call. A cancelled call ends its command as Ctrl-C does, which keeps what was found. The
protocol itself is implemented by the package `mcp`.
"""

from __future__ import annotations

import asyncio
import json
import os
import signal
import sys
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from typing import Annotated, Any

from mcp.server.mcpserver import Context, MCPServer
from mcp.server.mcpserver.exceptions import ToolError
from mcp.types import CallToolResult, InputRequiredResult, TextContent, Tool, ToolAnnotations
from pydantic import Field

from demi import __version__
from demi.core.errors import ExitCode

STOP_SECONDS = 10.0
"""The time that an interrupted command has to end by itself."""
MAX_MESSAGES = 1_000
VIEWED_STEPS = 100
MAX_LINE_BYTES = 1 << 26
INSTRUCTIONS = """demi finds the order of requests, messages, timers and faults that breaks a program, and
reduces it to a short trace. Start from what the project has. For a web application with tests, give `races`
the command that runs them. For concurrent code or a flaky test, give that command to `test`. For several
servers or a protocol, call `hunt` with a name from `targets` or a target file; it also takes an application
without tests, such as app.main:app. The other tools take the number of a finding or the path of a trace.
Runs are deterministic, so `watch`, `debug` and `what_if` can examine any step afterwards. After changing
the code, call `again` to check the fix."""

CALL_AGAIN = "the check is unfinished; call `again` once more, which continues after these runs"

Messages = list[dict[str, Any]]
"""The lines that a command prints with `--json`. The last one is its summary."""
Result = Annotated[CallToolResult, Messages]
Trace = Annotated[str, Field(description="The number of a finding, or the path of a trace file.")]
Target = Annotated[
    str, Field(description="The target's name or file, if demi cannot tell it from the trace.")
]
Step = Annotated[str, Field(description="The number of a step, or its event id.")]
Node = Annotated[str, Field(description="The name of a node.")]
Settings = Annotated[
    dict[str, str] | None, Field(description="Settings of the target, as `targets` lists them.")
]
TestCommand = Annotated[
    Sequence[str],
    Field(
        description='The words of the command that runs the tests, as in ["pytest", "tests/api"].'
    ),
]

_running: set[asyncio.subprocess.Process] = set()


async def _call(context: Context, *arguments: object) -> CallToolResult:
    """Run a command with `--json`, and return its messages as the result of a tool."""
    lines, last_error = await _execute(context, "--json", *arguments)
    messages: Messages = [json.loads(line) for line in lines]
    if len(messages) > MAX_MESSAGES:
        text = f"{len(messages) - MAX_MESSAGES} lines are left out here; ask for fewer steps"
        messages[MAX_MESSAGES - 1 : -1] = [{"type": "note", "text": text}]
    messages = messages or [{"type": "error", "what": last_error or "the command printed nothing"}]
    # A violation is a result. Only a command that could not do its work is an error.
    summary = messages[-1]
    failed = summary["type"] != "summary" or summary["exit"] in (ExitCode.USAGE, ExitCode.INTERNAL)
    return CallToolResult(
        content=[TextContent(type="text", text=json.dumps(message)) for message in messages],
        structured_content={"result": messages},
        is_error=failed,
    )


async def _execute(context: Context, *arguments: object) -> tuple[list[bytes], str]:
    """Run demi. Return its output, and the last line of its stderr."""
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", "demi"),
        *map(str, arguments),
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
        limit=MAX_LINE_BYTES,
    )
    assert process.stdout is not None and process.stderr is not None
    _running.add(process)
    try:
        output, last_error = await asyncio.gather(
            process.stdout.read(), _forward_progress(context, process.stderr)
        )
        await process.wait()
    finally:
        await _stop(process)
        _running.discard(process)
    return output.splitlines(), last_error


async def _forward_progress(context: Context, stream: asyncio.StreamReader) -> str:
    """Report each line of a command's stderr as progress, and return the last one."""
    last = ""
    count = 0
    async for line in stream:
        last = line.decode("utf-8", "replace").strip() or last
        count = count + 1
        await context.report_progress(count, message=last)
    return last


async def _stop(process: asyncio.subprocess.Process) -> None:
    """Interrupt a command that is still running, and kill it if it does not end."""
    if process.returncode is not None:
        return
    with suppress(ProcessLookupError):
        process.send_signal(signal.SIGINT)
        with suppress(TimeoutError):
            await asyncio.wait_for(process.wait(), STOP_SECONDS)
            return
        process.kill()


def _options(**options: object) -> list[str]:
    """Format the options that the agent has given."""
    return [f"--{name}={value}" for name, value in options.items() if value not in (None, "")]


async def targets(context: Context, name: str = "") -> Result:
    """List the known systems under test, or the settings, known bugs and invariants of one."""
    return await _call(context, "targets", *filter(None, [name]))


async def races(
    context: Context,
    command: TestCommand,
    seconds: Annotated[int, Field(description="The most time that racing adds.", ge=1)] = 60,
) -> Result:
    """Run a web application's tests, and race their requests. In Python, also inject retries and crashes."""
    return await _call(context, "races", f"--max-time={seconds}s", "--", *command)


async def test(
    context: Context,
    command: TestCommand,
    seconds: Annotated[int, Field(description="The time that all tests share.", ge=1)] = 60,
    seed: Annotated[int | None, Field(description="The same seed gives the same runs.")] = None,
    servers: Annotated[
        Sequence[str], Field(description="Servers to start beside the tests, such as redis.")
    ] = (),
) -> Result:
    """Run tests or a script under many schedules, and name the lines that make one fail or hang."""
    options = [
        f"--max-time={seconds}s",
        *_options(seed=seed),
        *(f"--with={one}" for one in servers),
    ]
    return await _call(context, "test", *options, "--", *command)


async def hunt(
    context: Context,
    target: Annotated[
        str,
        Field(description="A name from `targets`, a file.py, or an application like app.main:app."),
    ],
    seconds: Annotated[int, Field(description="The time limit of the search.", ge=1)] = 60,
    seed: Annotated[int | None, Field(description="The same seed gives the same runs.")] = None,
    settings: Settings = None,
) -> Result:
    """Search random schedules for a violation, then minimize it and save it as a finding."""
    sets = [f"--set={name}={value}" for name, value in (settings or {}).items()]
    return await _call(
        context, "fuzz", target, f"--max-time={seconds}s", *_options(seed=seed), *sets
    )


async def findings(context: Context) -> Result:
    """List the findings of this project, with their numbers."""
    return await _call(context, "findings")


async def again(context: Context, numbers: Sequence[int] = (), seconds: int = 30) -> Result:
    """Check whether findings (by default all) still occur with the code as it is now.

    A cluster needs minutes. Each call continues after the runs of the last, unless the code has changed.
    """
    result = await _call(context, "again", f"--max-time={seconds}s", *numbers)
    assert result.structured_content is not None
    messages: Messages = result.structured_content["result"]
    if any(message.get("can_continue") for message in messages):
        note = {"type": "note", "about": "unfinished", "text": CALL_AGAIN}
        messages.insert(-1, note)
        result.content.insert(-1, TextContent(type="text", text=json.dumps(note)))
    return result


async def minimize(
    context: Context, trace: Trace, target: Target = "", seconds: int = 60
) -> Result:
    """Remove every event from a trace that its violation does not need."""
    return await _call(
        context, "minimize", trace, f"--max-time={seconds}s", *_options(target=target)
    )


async def view(
    context: Context,
    trace: Trace,
    first: int | None = None,
    last: int | None = None,
    filter: Annotated[str, Field(description="Show only matching steps: `node:n1 term>=2`.")] = "",
) -> Result:
    """Show the causal sequence of a failure or, from `first` to `last`, all steps of its trace."""
    if first is not None or last is not None or filter:
        first, last = first or 1, last or (first or 1) + VIEWED_STEPS - 1
    arguments = ["view", trace, "--plain", *_options(**{"from": first}, to=last, filter=filter)]
    result = await _call(context, *arguments)
    if not result.is_error:  # a model reads the picture, which is far shorter than the events
        lines, _ = await _execute(context, "--color=never", *arguments, "--width=100")
        text = b"\n".join(lines[:MAX_MESSAGES]).decode("utf-8", "replace")
        result.content = [TextContent(type="text", text=text)]
        if first is None:
            result.structured_content = _without_long_run(result.structured_content)
    return result


def _without_long_run(content: dict[str, Messages]) -> dict[str, Messages]:
    """Leave out the events of a long run, which would be thirty times as long as its picture."""
    others = [message for message in content["result"] if message["type"] != "event"]
    if len(content["result"]) - len(others) <= VIEWED_STEPS:
        return content
    note = {
        "type": "note",
        "text": "the events are left out here; ask for them with first and last",
    }
    return {"result": [*others[:-1], note, *others[-1:]]}


async def what_if(
    context: Context, trace: Trace, step: Step, event: str = "", target: Target = ""
) -> Result:
    """Rerun a trace with another event at one step. Without an event, list those that could happen."""
    return await _call(
        context, "what-if", trace, *filter(None, [event]), *_options(at=step, target=target)
    )


async def watch(
    context: Context,
    trace: Trace,
    expressions: Annotated[
        Sequence[str],
        Field(
            description=(
                "The expressions to watch, such as `n1.role`; with `line`, those of the program's"
                " language, or none to see which lines run."
            )
        ),
    ],
    node: Node = "",
    line: Annotated[
        str,
        Field(
            description=(
                "A FILE:LINE at which the expressions are printed each time the run reaches it."
                " For servers, also FILE:FIRST-LAST or FILE:FUNCTION."
            )
        ),
    ] = "",
    target: Target = "",
    condition: Annotated[str, Field(description="Show only visits at which this holds.")] = "",
    writes: Annotated[
        bool, Field(description="Find one field at `line`, and show its changes and their callers.")
    ] = False,
    steps: Annotated[str, Field(description="Numbered steps of the story, such as `2-4`.")] = "",
    first: Annotated[int | None, Field(description="The first step of the trace to watch.")] = None,
    last: Annotated[int | None, Field(description="The last step of the trace to watch.")] = None,
) -> Result:
    """Add print statements to a recorded run: values at a line, the lines that run, or a field's changes."""
    options = _options(node=node, line=line, target=target, steps=steps, to=last)
    options += _options(**{"if": condition, "from": first})
    options += ["--writes"] if writes else []
    return await _call(context, "watch", trace, *options, "--", *expressions)


async def debug(
    context: Context,
    trace: Trace,
    commands: Annotated[
        Sequence[str],
        Field(description="Commands for pdb, or gdb for compiled programs: `p self.term`, `bt`."),
    ],
    step: Step = "",
    node: Node = "",
    target: Target = "",
    line: Annotated[str, Field(description="Stop at FILE:LINE, or at FILE:LINE:NTH.")] = "",
) -> Result:
    """Stop a node in a debugger at a step or a line, and return the output of the commands."""
    typed = [*_options(**{"break": line}), *(f"--do={command}" for command in commands)]
    return await _call(
        context, "debug", trace, *_options(at=step, node=node, target=target), *typed
    )


_READS = ToolAnnotations(read_only_hint=True, open_world_hint=False)
_RUNS_TARGET = ToolAnnotations(read_only_hint=False, destructive_hint=False, open_world_hint=False)
_RUNS_ANY_CODE = ToolAnnotations(read_only_hint=False, destructive_hint=True, open_world_hint=True)

TOOLS: Mapping[Callable[..., Awaitable[CallToolResult]], ToolAnnotations] = {
    targets: _RUNS_TARGET,  # with a name, it imports the target
    races: _RUNS_ANY_CODE,  # the agent chooses the command
    test: _RUNS_ANY_CODE,
    hunt: _RUNS_TARGET,
    findings: _READS,
    again: _RUNS_TARGET,
    minimize: _RUNS_TARGET,
    view: _READS,
    what_if: _RUNS_TARGET,
    watch: _RUNS_ANY_CODE,  # expressions and debugger commands are the agent's own code
    debug: _RUNS_ANY_CODE,
}


class _StrictServer(MCPServer):
    """Refuses unknown arguments. The SDK drops them, so a misspelt one would search another configuration."""

    async def list_tools(self) -> list[Tool]:
        tools = await super().list_tools()
        for tool in tools:
            tool.input_schema["additionalProperties"] = False
        return tools

    async def call_tool(
        self, name: str, arguments: dict[str, Any], context: Context | None = None
    ) -> CallToolResult | InputRequiredResult:
        for tool in await self.list_tools():
            known = tool.input_schema["properties"].keys()
            if tool.name == name and (unknown := sorted(arguments.keys() - known)):
                takes = ", ".join(known) or "none"
                raise ToolError(
                    f"{name} has no argument {unknown[0]!r}; its arguments are: {takes}"
                )
        return await super().call_tool(name, arguments, context)


def make_server() -> MCPServer:
    """Return a server with all tools."""
    server = _StrictServer(
        "demi", instructions=INSTRUCTIONS, version=__version__, log_level="WARNING"
    )
    for tool, hints in TOOLS.items():
        server.tool(annotations=hints)(tool)
    return server


def serve() -> int:
    """Serve until the agent closes standard input or Ctrl-C arrives, and return the exit code."""
    return asyncio.run(_serve())


async def _serve() -> int:
    """Run the MCP server until it ends or a signal arrives, stop running commands, and return the
    exit code.
    """
    stopped = asyncio.Event()
    for number in (signal.SIGINT, signal.SIGTERM):
        asyncio.get_running_loop().add_signal_handler(number, stopped.set)
    server = asyncio.create_task(make_server().run_stdio_async())
    stop = asyncio.create_task(stopped.wait())
    await asyncio.wait([server, stop], return_when=asyncio.FIRST_COMPLETED)
    await asyncio.gather(*(_stop(process) for process in [*_running]))
    if not server.done():
        os._exit(ExitCode.INTERRUPTED)  # a thread reads standard input, and cannot be ended
    stop.cancel()
    await server
    return ExitCode.OK
