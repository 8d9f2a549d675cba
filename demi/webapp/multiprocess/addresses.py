"""Learn where an application looks for its databases from the connections that it makes.

An address may be in any file, in any syntax, so none is read. Instead a server that nobody uses is moved to a
loopback port that was dialled in vain, and stays there if the client then speaks its protocol. The role and
the database come from the client's login. What is learned becomes a URL in the setting `with`, so that a
trace replays without learning it again.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from urllib.parse import quote

from demi.interpose.framing.databases import Postgres, Resp
from demi.servers.data_folders import Data
from demi.servers.databases import DatabaseAddress, database_kind
from demi.webapp.multiprocess.deployment import DatabaseNode

MOVES_MAX = 8
"""Each move costs a start of the whole system."""
_POSTGRES_LOGIN = b"\0\3\0\0"
_MYSQL_USER_OFFSET = 36
_MYSQL_WITH_DATABASE = 8


@dataclass
class Logins:
    """What clients have first said to the database servers of one system, by node."""

    understood: set[str] = field(default_factory=set)
    """The servers to which a client has spoken in their protocol."""
    contacted: set[str] = field(default_factory=set)
    asked_for: dict[str, dict[Data, None]] = field(default_factory=dict)

    def note(self, node: str, kind: str, data: bytes) -> None:
        """Take note of a message to a server."""
        if not data:
            return
        self.contacted.add(node)
        login = _read_login(kind, data)
        if login is not None:
            self.asked_for.setdefault(node, {})[login] = None
        speaks = Postgres() if kind == "postgres" else Resp()
        if login is not None or (kind != "mariadb" and speaks.begins(data, False)):
            self.understood.add(node)


def _read_login(kind: str, data: bytes) -> Data | None:
    """Return the role and the database in a login, or None for any other message."""
    if (
        kind == "postgres"
        and data[4:8] == _POSTGRES_LOGIN
        and int.from_bytes(data[:4]) == len(data)
    ):
        words = data[8:].decode("utf-8", "replace").split("\0")
        options = dict(zip(words[::2], words[1::2], strict=False))
        return Data(options.get("user", ""), options.get("database") or options.get("user", ""))
    is_mysql = data[3:4] == b"\1" and int.from_bytes(data[:3], "little") == len(data) - 4
    if kind == "mariadb" and is_mysql and len(data) > _MYSQL_USER_OFFSET:
        rest = data[_MYSQL_USER_OFFSET:].partition(b"\0")[2]
        named = (
            rest[1 + rest[0] :].partition(b"\0")[0]
            if rest and data[4] & _MYSQL_WITH_DATABASE
            else b""
        )
        return Data("", named.decode("utf-8", "replace"))  # This server lets every user in.
    return None


def kinds_in(entries: Collection[str]) -> set[str]:
    """Return the words of the setting `with`, with each URL replaced by its scheme."""
    return {entry.partition("://")[0] for entry in entries}


class AddressLearner:
    """Revises the setting `with` after each start, until the servers are where the application looks."""

    def __init__(self) -> None:
        self._tried: set[tuple[str, int]] = set()
        self._on_trial: dict[str, list[str]] = {}
        """For each kind of server that has just been moved, the entries that it had before."""

    def revise(
        self,
        entries: Collection[str],
        databases: Mapping[str, DatabaseNode],
        logins: Logins,
        refused: Collection[int],
    ) -> list[str] | None:
        """Return better entries, or None if there are none.

        Args:
            entries: The words of the setting.
            databases: The servers that it has led to.
            logins: What clients have said to them.
            refused: The ports at which nobody has listened when a program dialled them.
        """
        ports = {node.port or database_kind(node.kind).port for node in databases.values()}
        for name, node in databases.items():
            kind = database_kind(node.kind)
            own = [entry for entry in entries if _is_of(entry, kind.name)]
            others = [entry for entry in entries if entry not in own]
            port = node.port or kind.port
            if name in logins.understood:
                self._on_trial.pop(kind.name, None)
                had = {node.data, *(a.data for a in map(DatabaseAddress.of, own) if a)}
                lacking = [
                    login for login in logins.asked_for.get(name, ()) if _lacks(node, had, login)
                ]
                if lacking and self._is_new(f"{kind.name} {lacking}", port):
                    return [
                        *others,
                        *(_url(kind.schemes[0], port, login) for login in lacking),
                        *own,
                    ]
            elif kind.name in self._on_trial and (name in logins.contacted or kind.port in refused):
                return [*others, *self._on_trial.pop(kind.name)]
            elif name not in logins.contacted:
                for other in sorted({*refused} - ports):
                    if self._is_new(kind.name, other):
                        self._on_trial.setdefault(kind.name, own or [kind.name])
                        return [*others, _url(kind.schemes[0], other, node.data)]
        return None

    def _is_new(self, what: str, port: int) -> bool:
        """Note a change, and return whether it has not been tried and may be."""
        is_new = (what, port) not in self._tried and len(self._tried) < MOVES_MAX
        self._tried |= {(what, port)} if is_new else set()
        return is_new


def _is_of(entry: str, kind: str) -> bool:
    """Return whether a word of the setting is about a kind of server."""
    address = DatabaseAddress.of(entry) if "://" in entry else None
    return kind == (address.kind if address else database_kind(entry).name)


def _lacks(node: DatabaseNode, had: Collection[Data], login: Data) -> bool:
    """Return whether a server was started without the role or the database of a login."""
    created = re.findall(r'create \w+ "([^"]*)"', node.data.schema)
    users = {"", node.data.user or "postgres", *created, *(data.user for data in had)}
    names = {
        "",
        "postgres",
        "mysql",
        "information_schema",
        *created,
        *(data.database for data in had),
    }
    return login.user not in users or login.database not in names


def _url(scheme: str, port: int, data: Data) -> str:
    """Return the URL of a server on this machine."""
    user = f"{quote(data.user, '')}@" if data.user else ""
    return f"{scheme}://{user}localhost:{port}/{quote(data.database, '')}"
