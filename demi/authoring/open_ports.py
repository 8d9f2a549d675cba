"""Refuse a black box that is known to listen on all addresses, before it has opened its port.

demi's own commands for servers ask for no password, since they are meant for the simulated network. As black
boxes they would be open to every machine until the run has noticed their ports.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from pathlib import Path

from demi.authoring.scripts import ReadyMadeServer
from demi.core.errors import TargetError, is_built_in
from demi.interpose.processes.programs.program import Server

_OPEN_OPTION = re.compile(
    r"listen_addresses=\*|--bind-address=0\.0\.0\.0|--bind_ip_all|--protected-mode no"
)


def refuse_open_ports(servers: Mapping[str, Server], folder: Path) -> None:
    """Raise TargetError for such a server of the target that is defined in `folder`."""
    for name, server in servers.items():
        command = " ".join(server.words)
        is_of_built_in = is_built_in(f"{folder}/") and not server.maelstrom
        is_of_demi = bool(command) and (is_of_built_in or isinstance(server, ReadyMadeServer))
        if f"{{{name}}}" in command:
            is_open = is_of_demi and "//0.0.0.0" in command  # It only advertises its own address.
        else:
            is_open = is_of_demi or _OPEN_OPTION.search(command) is not None
        if is_open:
            raise TargetError(
                f"as a black box, {name} would listen on all addresses of this machine",
                remedy=f"let it listen at {{{name}}}, which is its own address; or run demi where it"
                " can intercept processes",
            )
