"""A transaction on one server of Galera misses what another has committed before it began."""

import pymysql
from galera import member, run
from pymysql.constants import ER

import demi

TABLE = "CREATE TABLE IF NOT EXISTS lists (k VARCHAR(16) PRIMARY KEY, v TEXT)"
APPEND = "INSERT INTO lists VALUES ('{0}', '{1}') ON DUPLICATE KEY UPDATE v = CONCAT(v, ' {1}')"
SESSION = "SET innodb_snapshot_isolation = ON, wsrep_sync_wait = 0"
"""These are the defaults of MariaDB 12."""


def connect(host):
    return pymysql.connect(host=host, database="d", init_command=SESSION, ssl_disabled=True)


def transact(client, steps):
    reads = []
    try:
        for f, key, value in steps:
            if f == "append":
                run(client, APPEND.format(key, value))
            else:
                reads.append("".join(run(client, f"SELECT v FROM lists WHERE k = '{key}'")).split())
        client.commit()
    except pymysql.OperationalError as error:
        if error.args[0] not in (ER.LOCK_DEADLOCK, ER.CHECKREAD):
            raise
        client.rollback()
        raise demi.Refused(str(error)) from None
    return reads


target = demi.replicated(
    "galera_lists",
    {name: member(name) for name in ("n1", "n2", "n3")},
    connect=connect,
    setup=lambda client: run(client, TABLE),
    transact=transact,
    level="strong-snapshot-isolation",
    faults=[],
)
