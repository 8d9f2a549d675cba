"""`demi serve`: show the findings, searches and traces of this project in a browser."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer

from demi.console.session import CommandSession
from demi.console.writer import Line, Message
from demi.core.errors import ExitCode, UsageError
from demi.engine.loading.loader import known_targets
from demi.engine.loading.references import NO_STORE, NO_STORE_REMEDY


def serve(
    context: typer.Context,
    port: Annotated[
        int, typer.Option(help="The port to listen on; 0 chooses a free one.", min=0, max=65535)
    ] = 8420,
    host: Annotated[
        str,
        typer.Option(
            help="The address to listen on. Any other than 127.0.0.1 is reachable from other"
            " machines, so the printed URL then contains a token.",
            metavar="ADDRESS",
        ),
    ] = "127.0.0.1",
    browser: Annotated[bool, typer.Option("--open", help="Open the page in a browser.")] = False,
) -> int:
    """Show the findings, searches and traces of this project in a browser, until Ctrl-C.

    It shows the progress of searches in any terminal, and can start and stop searches itself.

    \b
    Examples:
      demi serve --open
      demi serve --port 0
    """
    session: CommandSession = context.obj
    settings = session.settings("", {})
    store = session.configuration.store_folder(settings)
    if store is None:
        raise UsageError(
            NO_STORE,
            where="demi serve",
            remedy=NO_STORE_REMEDY,
        )
    try:
        from demi.dashboard.serving import listen, serve
    except ModuleNotFoundError as error:
        raise UsageError(
            f"{error.name} is not installed",
            where="demi serve",
            remedy="pip install 'demi-debugger[web]'",
        ) from None

    def on_ready(address: str) -> None:
        """Print the dashboard's address, and open it in a browser if requested."""
        line = Line("serving", address, "good", wrap=False)
        session.writer.emit(Message("serving", {"address": address}, (line,)))
        if browser:
            open_browser(session, address)

    names = list(known_targets(session.configuration))
    serve(Path.cwd(), store, Path(settings.out), names, listen(host, port), on_ready)
    return int(ExitCode.OK)


def open_browser(session: CommandSession, address: str) -> None:
    """Open an address in the user's browser, or say that there is none."""
    import webbrowser

    from demi.console.messages import notice

    if not webbrowser.open(address):
        session.writer.note(notice("note", "no browser was found here; open the address yourself"))
