"""Galera loses commits when all servers crash, if they do not flush their logs at each commit."""

from dataclasses import replace

import pymysql
from galera import member, run

import demi

FLUSH = "--innodb-flush-log-at-trx-commit=0"

members = {name: member(name) for name in ("n1", "n2", "n3")}
target = demi.replicated(
    "galera_flush",
    {name: replace(one, command=[*one.command, FLUSH]) for name, one in members.items()},
    connect=lambda host: pymysql.connect(
        host=host, database="d", autocommit=True, ssl_disabled=True
    ),
    add=lambda client, value: run(client, f"INSERT INTO t VALUES ({value})"),
    read=lambda client: run(client, "SELECT v FROM t"),
    faults=["crash_all"],
)
