"""`demi serve`: the findings, hunts and traces of this project as pages in a browser."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer

from demi.console.session import CommandSession
from demi.console.writer import Line, Message
from demi.core.errors import ExitCode, UsageError
from demi.engine.loader import known_targets


def serve(
    context: typer.Context,
    port: Annotated[
        int, typer.Option(help="The port to listen on; 0 takes a free one.", min=0, max=65535)
    ] = 8420,
    host: Annotated[
        str,
        typer.Option(
            help="The address to listen on. Others than 127.0.0.1 can be reached by other"
            " machines; the printed address then has a token.",
            metavar="ADDRESS",
        ),
    ] = "127.0.0.1",
    browser: Annotated[bool, typer.Option("--open", help="Open the page in a browser.")] = False,
) -> int:
    """Show the findings, hunts and traces of this project in a browser, until Ctrl-C.

    Hunts that run in any terminal are shown with their progress; new ones can be started and stopped.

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
            "nothing is remembered, since the setting 'store' is \"none\"",
            where="demi serve",
            remedy="name a folder: DEMI_STORE=.demi",
        )
    try:
        from demi.dashboard.serving import listen, serve
    except ModuleNotFoundError as error:
        raise UsageError(
            f"{error.name} is not installed",
            where="demi serve",
            remedy="pip install 'demi-debugger[web]'",
        ) from None

    def ready(address: str) -> None:
        line = Line("serving", address, "good", wrap=False)
        session.writer.emit(Message("serving", {"address": address}, (line,)))
        if browser:
            open_browser(session, address)

    names = list(known_targets(session.configuration))
    serve(Path.cwd(), store, Path(settings.out), names, listen(host, port), ready)
    return int(ExitCode.OK)


def open_browser(session: CommandSession, address: str) -> None:
    """Say so where there is none."""
    import webbrowser

    from demi.console.messages import notice

    if not webbrowser.open(address):
        session.writer.note(notice("note", "no browser was found here; open the address yourself"))
