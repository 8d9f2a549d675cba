"""The program of the node that answers an application's outgoing calls and reads its SQLite files.

It takes one command per line, and ends each reply with the line `DONE`:

    show            print the messages received and the rows of all SQLite files, as one line of JSON
    keep PLACE      save these under a name
    restore PLACE   go back to what was saved
    lose CALL       lose the response to the next call with this name
    calls           print the name and idempotency key of each call since the last restore
    notices         print what the stub has answered, and any problems, as one line of JSON

Its arguments are the application's folder and a JSON file with the rules of the stub.
"""

from __future__ import annotations

import json
import os
import selectors
import socket
import sqlite3
import sys
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from copy import deepcopy
from pathlib import Path
from typing import Any

from demi.databases.sqlite_files import connect, read_rows, restore, save, table_names
from demi.webapp.outside.peers import HttpPeer, SmtpPeer
from demi.webapp.outside.sqlite_statements import StatementPeer
from demi.webapp.outside.stub import Call, Stub, StubRule

Peer = HttpPeer | SmtpPeer | StatementPeer
DONE = "demi: done"
HTTP_PORT, SMTP_PORT, STATEMENT_PORT = 48080, 48025, 48032
SQLITE_SUFFIXES = ".db", ".db3", ".sqlite", ".sqlite3"
FOLDER_DEPTH_MAX = 3
SHADOWS = ".outside-*"
"""The folders with the private copies of what the application has written outside its project."""
_DATA_FOLDERS = "data", "db", "instance", "var"
_SKIPPED_FOLDERS = "node_modules", "venv", "__pycache__"


class _LosingStub(Stub):
    """A stub that lists its calls, and can lose the response to one."""

    def __init__(self, rules: list[StubRule]) -> None:
        super().__init__(rules)
        self.calls: list[tuple[str, str]] = []
        self.to_lose = ""

    def before_call(self, call: Call) -> bool:
        self.calls.append((call.name, call.key))
        is_lost = call.name == self.to_lose
        self.to_lose = "" if is_lost else self.to_lose
        return is_lost


class EffectStore:
    """The stub's messages and the application's SQLite files, with their saved copies."""

    def __init__(self, folder: Path, rules: list[StubRule]) -> None:
        self.stub = _LosingStub(rules)
        self._folder = folder
        self._saved: dict[str, tuple[Any, dict[Path, sqlite3.Connection]]] = {}
        self._data_folders: set[Path] = set()
        self._problems: set[str] = set()
        self._runs = 0

    def execute(self, line: str) -> Any:
        """Carry out a command, and return the data to print, if any."""
        command, _, place = line.partition(" ")
        if command == "notices":
            used = self.stub.default_destinations, self.stub.used_rules, self._problems
            return [*map(sorted, used)]
        if command == "calls":
            return self.stub.calls
        if command == "lose":
            self.stub.to_lose = place
            return None
        if command == "keep":
            self._saved[place] = (
                deepcopy(self.stub.messages),
                self._for_each_file(lambda _, live: save(live)),
            )
            return None
        if command == "restore":
            messages, copies = self._saved[place]
            self._runs += 1
            self.stub.calls, self.stub.to_lose = [], ""
            self.stub.begin_again(deepcopy(messages), salt=str(self._runs))
            self._for_each_file(lambda path, live: restore(live, copies.get(path)))
            return None
        shown = {f"outgoing {name}": rows for name, rows in self.stub.messages.items()}
        for path, tables in self._for_each_file(lambda _, live: _read_tables(live)).items():
            shown |= {f"{path.stem}.{name}": rows for name, rows in tables.items()}
        return shown

    def _for_each_file[Result](
        self, action: Callable[[Path, sqlite3.Connection], Result]
    ) -> dict[Path, Result]:
        """Apply an action to the SQLite files, and note those for which it fails."""
        results = {}
        for path in self._files():
            try:
                with closing(connect(path)) as live:
                    results[path] = action(path, live)
            except sqlite3.Error as error:
                self._problems.add(f"{path.name} was not always restored and compared: {error}.")
        return results

    def _files(self) -> list[Path]:
        """Return the SQLite files. The project is searched once, since each system call is slow here."""
        if not self._data_folders:
            self._data_folders = {self._folder, *_find_data_folders(self._folder)}
            for shadow in self._folder.parent.glob(SHADOWS):
                files = (path for path in shadow.rglob("*") if path.suffix in SQLITE_SUFFIXES)
                self._data_folders |= {path.parent for path in files if _is_database(path)}
        paths = (
            path for folder in self._data_folders if folder.is_dir() for path in folder.iterdir()
        )
        return sorted(
            path for path in paths if path.suffix in SQLITE_SUFFIXES and _is_database(path)
        )


def _find_data_folders(project: Path) -> Iterator[Path]:
    """Yield the folders that contain a database, or that are likely to get one on first use."""
    for parent, folders, names in os.walk(project):
        is_deep = len(Path(parent).relative_to(project).parts) >= FOLDER_DEPTH_MAX
        folders[:] = [
            name for name in folders if not (is_deep or name[0] == "." or name in _SKIPPED_FOLDERS)
        ]
        if os.path.basename(parent) in _DATA_FOLDERS or any(
            name.endswith(SQLITE_SUFFIXES) for name in names
        ):
            yield Path(parent)


def _is_database(path: Path) -> bool:
    """Return whether a path is a regular file with SQLite's header."""
    # A link may lead out of the node's copy of the project, to a file that must not be restored.
    if path.is_symlink() or not path.is_file():
        return False
    with path.open("rb") as file:
        return file.read(15) == b"SQLite format 3"


def _read_tables(connection: sqlite3.Connection) -> dict[str, list[dict[str, Any]]]:
    """Return the rows of every table of an SQLite database, by table name."""
    return {name: read_rows(connection, name) for name in table_names(connection)}


def main() -> None:
    """Serve connections and commands until standard input ends."""
    rules = [StubRule(**fields) for fields in json.loads(Path(sys.argv[2]).read_text("utf-8"))]
    store = EffectStore(Path(sys.argv[1]), rules)
    selector = selectors.DefaultSelector()
    peers: dict[int, Callable[[], Peer]] = {
        HTTP_PORT: lambda: HttpPeer(store.stub, "", ""),
        SMTP_PORT: lambda: SmtpPeer(store.stub),
        STATEMENT_PORT: StatementPeer,
    }
    listeners = {socket.create_server(("", port)): make for port, make in peers.items()}
    commands = sys.stdin
    for source in (*listeners, commands):
        selector.register(source, selectors.EVENT_READ)
    while True:
        for key, _ in selector.select():
            if key.fd == commands.fileno():
                line = commands.readline()
                if not line:
                    return
                sys.stdout.write(_answer(store, line.strip()) + "\n")
                sys.stdout.flush()
            elif key.data is None:
                assert isinstance(key.fileobj, socket.socket)
                connection = key.fileobj.accept()[0]
                peer = listeners[key.fileobj]()
                selector.register(connection, selectors.EVENT_READ, (connection, peer))
                if peer.greeting:
                    connection.sendall(peer.greeting)
            elif not _relay(*key.data):
                selector.unregister(key.fileobj)
                key.data[0].close()


def _answer(store: EffectStore, line: str) -> str:
    """Execute one command line and return the text of its reply."""
    try:
        data = store.execute(line)
    except OSError as error:
        return f"ERROR: cannot use the application's SQLite files: {error}"
    return DONE if data is None else f"{json.dumps(data)}\n{DONE}"


def _relay(connection: socket.socket, peer: Peer) -> bool:
    """Pass received bytes to a peer and send its reply. Return whether the connection stays open."""
    with suppress(OSError):
        data = connection.recv(65536)
        if reply := peer.feed(data):
            connection.sendall(reply)
        return bool(data) and not peer.closed
    return False


if __name__ == "__main__":
    main()
