"""One session with a database server: `client.py postgres|mysql HOST LEVEL NEVER`.

Each input line is a transaction, {"sql": [STATEMENT, ...]}, and the output is the statements' rows. In
a statement, `:column` is a value read earlier. With {"steps": [[F, KEY, VALUE], ...]}, the output is
those steps with the values read. With {"thinks": N}, the session sleeps for a second after N
statements. After each commit, it runs the query NEVER and prints its rows or its error.
"""

import json
import re
import socket
import struct
import sys
import time
from typing import Any

COLUMN = re.compile(r"(?<!:):([a-z_]\w*)")
# How an SQLSTATE begins where the statement is wrong whatever the data: syntax and names, what is not
# supported, an unknown database or schema, a wrong number of values.
MISTAKES = "42", "0A", "3D", "3F", "21S"
# And where the statement is not to blame: conflicts and locks, resources, a shutdown, the disk.
PASSING = "40", "55P03", "53", "57", "58", "XX"
Row = dict[str, str | None]


class Refused(Exception):
    """The server rejected a statement. The text has the SQLSTATE and the server's message."""


class Session:
    """A database connection, which retries until the server is up.

    `begin` is the SQL that opens a transaction.
    """

    port = 0
    begin = ""

    def __init__(self, host: str, level: str) -> None:
        while True:
            try:
                self._socket = socket.create_connection((host, self.port))
                self._answers = self._socket.makefile("rb")
                self.login(level)
                return
            except (OSError, Refused):  # it is not ready yet
                time.sleep(0.5)

    def login(self, level: str) -> None:
        """Authenticate, and set the isolation level of transactions."""
        raise NotImplementedError

    def ask(self, sql: str) -> list[Row]:
        """Run SQL, and return the rows of its last statement. Raises Refused."""
        raise NotImplementedError

    def read(self, size: int) -> bytes:
        """Read exactly `size` bytes from the server. Raises ConnectionError if it has closed."""
        data = self._answers.read(size)
        if len(data) < size:
            raise ConnectionError("the server has closed the connection")
        return data


class Postgres(Session):
    """A session in PostgreSQL's wire protocol version 3, using simple queries."""

    port = 5432

    def login(self, level: str) -> None:
        """Send the startup message as the user postgres, and wait until the server is ready."""
        self._send(b"", struct.pack("!i", 3 << 16) + b"user\0postgres\0\0")
        self._rows()
        self.begin = f"begin isolation level {level}; "

    def ask(self, sql: str) -> list[Row]:
        """Run SQL as a simple query, and return the rows of its last statement."""
        self._send(b"Q", sql.encode() + b"\0")
        return self._rows()

    def _send(self, kind: bytes, body: bytes) -> None:
        """Send one length-prefixed protocol message of the given type."""
        self._socket.sendall(kind + struct.pack("!i", 4 + len(body)) + body)

    def _rows(self) -> list[Row]:
        """Read messages up to ReadyForQuery, and return the last rows. Raises Refused on an error."""
        names: list[str] = []
        rows: list[Row] = []
        refusal = ""
        while True:
            kind, size = struct.unpack("!ci", self.read(5))
            body = self.read(size - 4)
            if kind == b"T":
                names, rows = columns(body), []
            elif kind == b"D":
                rows.append(dict(zip(names, values(body), strict=True)))
            elif kind == b"E":
                fields = {one[:1]: one[1:].decode() for one in body.split(b"\0") if one}
                refusal = f"{fields[b'C']} {fields[b'M']}"
            elif kind == b"Z":
                if refusal:
                    raise Refused(refusal)
                return rows


def columns(body: bytes) -> list[str]:
    """Return the column names in a RowDescription message."""
    found, at = [], 2
    for _ in range(int.from_bytes(body[:2], "big")):
        end = body.index(b"\0", at)
        found.append(body[at:end].decode())
        at = end + 19
    return found


def values(body: bytes) -> list[str | None]:
    """Return the values in a DataRow message, with None for NULL."""
    found: list[str | None] = []
    at = 2
    for _ in range(int.from_bytes(body[:2], "big")):
        size = int.from_bytes(body[at : at + 4], "big", signed=True)
        at += 4
        found.append(None if size < 0 else body[at : at + size].decode())
        at += max(size, 0)
    return found


class MySql(Session):
    """A session in the text protocol of MySQL and MariaDB."""

    port = 3306
    _CAN = 0xBA208  # a first database, protocol 4.1, transactions, several statements and results, plug-ins

    def login(self, level: str) -> None:
        """Log in as root without a password, and set the session's isolation level."""
        self._packet()  # the server introduces itself
        who = struct.pack("<IIB23x", self._CAN, 1 << 24, 45) + b"root\0\0demi\0"
        self._send(who + b"caching_sha2_password\0", 1)
        while (said := self._packet())[0]:
            if said[0] == REFUSED:
                raise Refused(said[9:].decode())
            self._send(b"", self._number)  # no password in any way of asking for it
        self.ask(f"set session transaction isolation level {level}")
        self.begin = "begin; "

    def ask(self, sql: str) -> list[Row]:
        """Run SQL, and return the rows of its last result set."""
        self._send(b"\3" + sql.encode(), 0)
        rows, more = self._rows()
        while more:
            rows, more = self._rows()
        return rows

    def _send(self, body: bytes, number: int) -> None:
        """Send one packet with the given sequence number."""
        self._socket.sendall(struct.pack("<I", len(body) | number << 24) + body)

    def _packet(self) -> bytes:
        """Read one packet, and remember the next sequence number."""
        (head,) = struct.unpack("<I", self.read(4))
        self._number = (head >> 24) + 1
        return self.read(head & 0xFFFFFF)

    def _rows(self) -> tuple[list[Row], int]:
        """Read one result set, and return its rows and whether another follows. Raises Refused."""
        first = self._packet()
        if first[0] == REFUSED:
            raise Refused(f"{first[4:9].decode()} {first[9:].decode()}")
        if not first[0]:  # done, without rows: how many, the last id, the state
            (state,) = struct.unpack_from("<H", first, size_at(first, size_at(first, 1)[1])[1])
            return [], state & MORE
        names, rows = [], list[Row]()
        while (packet := self._packet())[0] != END:
            names.append(texts(packet)[4] or "")
        while (packet := self._packet())[0] != END or len(packet) > 8:
            rows.append(dict(zip(names, texts(packet), strict=True)))
        return rows, packet[3] & MORE


REFUSED, END, NULL, MORE = 0xFF, 0xFE, 0xFB, 8


def size_at(packet: bytes, at: int) -> tuple[int, int]:
    """Decode a length-encoded integer, and return it with the offset after it."""
    wide = {0xFC: 2, 0xFD: 3, 0xFE: 8}.get(packet[at], 0)
    end = at + 1 + wide
    return int.from_bytes(packet[at + 1 : end], "little") if wide else packet[at], end


def texts(packet: bytes) -> list[str | None]:
    """Decode a packet of length-encoded strings, such as a row or a column definition."""
    found: list[str | None] = []
    at = 0
    while at < len(packet):
        if packet[at] == NULL:
            found.append(None)
            at += 1
            continue
        size, at = size_at(packet, at)
        found.append(packet[at : at + size].decode("utf-8", "replace"))
        at += size
    return found


def unread(sql: str) -> Row:
    """Return the column names that a query without rows may have selected, each with the value None."""
    return dict.fromkeys(re.findall(r"(?<![:\w])\w+|\*", sql.lower()))


def filled(sql: str, known: Row) -> str:
    """Replace each `:column` in a statement by the value read earlier. Unknown names are kept."""
    return COLUMN.sub(
        lambda name: (known.get(name[1]) or "null") if {name[1], "*"} & {*known} else name[0], sql
    )


def transaction(session: Session, statements: list[str], thinks: int) -> dict[str, Any]:
    """Run a transaction, and return its rows or its error. It sleeps a second after `thinks` statements."""
    begin, known = session.begin, Row()
    given: list[list[list[str | None]]] = []
    try:
        for sql in statements:
            if thinks and len(given) == thinks:
                time.sleep(1)
            rows = session.ask(begin + filled(sql, known))
            begin = ""
            known = {**known, **rows[0]} if rows else {**unread(sql), **known}
            given.append([[*row.values()] for row in rows])
        session.ask("commit")
    except Refused as why:
        session.ask("rollback")
        return {"fail": str(why), "cause": "input" if str(why).startswith(MISTAKES) else "state"}
    return {"ok": given}


def ask_never(session: Session, never: str) -> None:
    """Run the `never` query and print its rows, or its error unless that is transient."""
    try:
        for row in session.ask(never):
            print("never:", *row.values(), flush=True)
    except Refused as why:
        if not str(why).startswith(PASSING):
            print("refused:", *str(why).split(), flush=True)


def told(steps: list[list[Any]], given: list[list[list[Any]]]) -> list[list[Any]]:
    """Return a transaction's steps with the value that each read returned."""
    return [
        [f, key, json.loads(rows[0][0]) if rows else None] if f == "r" else [f, key, value]
        for (f, key, value), rows in zip(steps, given, strict=True)
    ]


def main() -> None:
    """Run one transaction for each line of standard input, and print its result as JSON."""
    speaks, host, level, never = sys.argv[1:]
    kind = {"postgres": Postgres, "mysql": MySql}[speaks]
    session = kind(host, level)
    for line in sys.stdin:
        try:
            asked = json.loads(line)
            answer = transaction(session, asked["sql"], asked.get("thinks", 0))
            if "steps" in asked and "ok" in answer:
                answer = {"ok": told(asked["steps"], answer["ok"])}
            if never and "ok" in answer:
                ask_never(session, never)
        except OSError as error:  # a crash of the server: whether it was committed is not known
            answer, session = {"info": str(error)}, kind(host, level)
        print(json.dumps(answer), flush=True)


if __name__ == "__main__":
    main()
