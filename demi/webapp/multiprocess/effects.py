"""Add to a deployment the node that stubs outside services and reads the application's SQLite files."""

from __future__ import annotations

import json
import os
import sys
from collections.abc import Collection, Mapping
from dataclasses import asdict, replace
from pathlib import Path

from demi.databases.rows import KEPT, Ask
from demi.interpose.processes.programs.program import Onlooker, Server
from demi.webapp.multiprocess import effects_server
from demi.webapp.multiprocess.recorded import looks_into
from demi.webapp.outside.notices import describe_calls
from demi.webapp.outside.peers import OTHER_PROTOCOL_PORTS, SMTP_PORTS
from demi.webapp.outside.rules import load_rules

EFFECTS = "effects"
"""The name of this store. Its node is `looks_into(EFFECTS)`."""
_RULES_FILE = "rules.json"


def add_effects_node(
    nodes: Mapping[str, Server], service: str, servers: Collection[str], databases: Collection[str]
) -> dict[str, Server]:
    """Return the nodes plus one that stubs external services, with the outgoing calls of all non-database
    servers redirected to it.
    """
    changed = {
        name: _with_stub(node, servers) if name in servers and name not in databases else node
        for name, node in nodes.items()
    }
    return {looks_into(EFFECTS): _effects_node(service), **changed}


def _effects_node(service: str) -> Server:
    """Return the node that runs `effects_server` beside the application's node."""
    rules = json.dumps([asdict(rule) for rule in load_rules(Path.cwd())])
    return Onlooker(
        [sys.executable, "-S", "-m", effects_server.__name__, f"../{service}", _RULES_FILE],
        files={_RULES_FILE: rules.encode()},
        environment={"PYTHONPATH": str(Path(__file__).parents[3])},
        shows={"rows": r"^\{.*\}$"},
    )


def _with_stub(server: Server, own_hosts: Collection[str]) -> Server:
    """Return a node of the application whose outgoing calls reach the stub.

    Python processes are patched when they start. For other languages the stub is the HTTP proxy.
    """
    address = f"{{{looks_into(EFFECTS)}}}"
    site = str(Path(__file__).parents[1] / "outside" / "site")
    ports: Mapping[object, int] = {
        "*": effects_server.HTTP_PORT,
        **dict.fromkeys(SMTP_PORTS, effects_server.SMTP_PORT),
        **dict.fromkeys(OTHER_PROTOCOL_PORTS, 0),
    }
    proxy = f"http://{address}:{effects_server.HTTP_PORT}"
    direct = ["localhost", "127.0.0.1", *own_hosts, *(f"{{{name}}}" for name in own_hosts)]
    proxies = {"http_proxy": proxy, "https_proxy": proxy, "no_proxy": ",".join(direct)}
    environment = {
        **server.environment,
        **proxies,
        **{name.upper(): value for name, value in proxies.items()},
        "PYTHONPATH": os.pathsep.join(filter(None, (server.environment.get("PYTHONPATH"), site))),
        "DEMI_STUB_ADDRESS": address,
        "DEMI_STUB_PORTS": ",".join(f"{name}={port}" for name, port in ports.items()),
        "DEMI_STATEMENT_PORT": str(effects_server.STATEMENT_PORT),
        "DEMI_STUB_OWN_HOSTS": ",".join(own_hosts),
    }
    return replace(server, environment=environment)


class EffectRows:
    """Saves and restores the state of the helper node that tracks outgoing messages and the application's
    SQLite files.
    """

    question = "show"

    def __init__(self, ask: Ask, place: str = KEPT) -> None:
        self.limits: list[str] = []
        self._ask = ask
        self._place = place

    def keep(self) -> None:
        """Save the state of the effects node."""
        self._ask(f"keep {self._place}")

    def restore(self) -> None:
        """Restore the saved state of the effects node, and collect its notices."""
        self._ask(f"restore {self._place}")
        destinations, rules, problems = json.loads("".join(self._ask("notices")))
        self.limits = [*describe_calls(destinations, rules), *problems]
