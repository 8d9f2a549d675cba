"""`demi mcp`: offer the commands to a coding agent. The server is `cli/mcp_server.py`."""

from __future__ import annotations

from importlib.util import find_spec

import typer

from demi.core.errors import UsageError


def mcp(context: typer.Context) -> int:
    """Serve a coding agent over the Model Context Protocol, on standard input and output.

    Its tools run the commands of the same names and return their --json output. The agent starts the
    server itself, in the project's directory. Add this to the agent's settings:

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
