"""`demi mcp`: the commands for coding agents, over the Model Context Protocol.

Not here: the server (`demi/cli/mcp_server.py`).
"""

from __future__ import annotations

from importlib.util import find_spec

import typer

from demi.core.errors import UsageError


def mcp(context: typer.Context) -> int:
    """Answer a coding agent on standard input and output, until it closes them.

    It hunts, minimizes, views, watches, debugs and asks "what if" as the commands do, and its answers are
    those of --json. An agent starts it by itself, in the folder of the project. In its settings:

    {"mcpServers": {"demi": {"command": "demi", "args": ["mcp"]}}}

    \b
    Examples:
      pip install 'demi-debugger[mcp]'
      demi mcp
    """
    if find_spec("mcp") is None:
        raise UsageError(
            "the package mcp is not installed", remedy="pip install 'demi-debugger[mcp]'"
        )
    from demi.cli.mcp_server import serve

    return serve()
