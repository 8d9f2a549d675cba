"""Random transactions against PostgreSQL, MariaDB and MySQL, to see which anomalies a level allows.

Each transaction reads one or two registers and then writes one of them. The version order is therefore
known, and `demi.Transactional` checks the history without a search. A few consecutive transactions
share two registers, and the first of them pauses before its last statement so that they overlap.
"""

from __future__ import annotations

from typing import Any

from demi.authoring.builder import TargetBuilder
from demi.authoring.inputs import Draw
from demi.core.target import Bug
from demi.history.invariants import Transactional
from demi.history.transactions import READ, WRITE
from demi.targets.sql import SqlServer, mariadb, mysql, postgres

SESSIONS = ("c1", "c2", "c3")
SHARE = 4  # transactions that have the same registers
TABLES = "x", "y"  # what is in one table may share a lock
_SCHEMA = ";".join(
    f"create table {table}(id varchar(20) primary key, value int)" for table in TABLES
)
_READ = "select value from {table} where id = '{key}'"


def _steps(draw: Draw) -> list[list[object]]:
    """Generate the reads and the write of a random transaction, in Jepsen's format."""
    group = draw.number // SHARE
    read = [f"{table}{group}" for table in TABLES][:: draw.choice((1, -1))][: draw.integer(1, 2)]
    steps: list[list[object]] = [[READ, key, None] for key in read]
    written = draw.integer(0, len(read) - 1)
    steps.insert(draw.integer(written + 1, len(read)), [WRITE, read[written], draw.number])
    return steps


def random_transactions(name: str, server: SqlServer, what: str, skew: str) -> TargetBuilder:
    """Build the random-transaction target for a server.

    Args:
        what: The server's display name.
        skew: The isolation level that allows write skew but no lost update, or "".
    """
    bugs = [
        Bug(
            "lost_update",
            "two transactions read a value, and the second overwrites the first's write",
            {"level": server.level},
            "Transactions/lost-update",
        )
    ]
    if skew:
        bugs.append(
            Bug(
                "write_skew",
                "two transactions each read what the other one then writes",
                {"level": skew},
                "Transactions/G2",
            )
        )
    target = server.with_sessions(
        name,
        SESSIONS,
        schema=_SCHEMA,
        doc=f"{what}: random transactions in three sessions; which anomalies does a level allow?",
        items=(8, 60),
        spacing=(0, 18),  # about as long as a transaction, so that sessions have a rest
        steps=2000,
        bugs=bugs,
    )
    target.check(Transactional("serializable"))

    @target.input(*SESSIONS, steps=_steps)
    def txn(steps: list[list[Any]]) -> dict[str, object]:
        """Read one or two registers, and write one of them."""
        texts = {READ: _READ, WRITE: server.write}
        sql = [texts[f].format(table=key[0], key=key, value=value) for f, key, value in steps]
        number = next(value for f, _, value in steps if f == WRITE)
        slow = not number % SHARE
        return {"sql": sql, "steps": steps, "thinks": len(steps) - 1 if slow else 0}

    return target


on_postgres = random_transactions("postgres", postgres, "PostgreSQL", "repeatable read")
on_mariadb = random_transactions("mariadb", mariadb, "MariaDB", "")
on_mysql = random_transactions("mysql", mysql, "MySQL", "")
