"""Transactions at PostgreSQL's serializable level miss each other's newly inserted rows."""

import psycopg2.extensions

import demi

SCHEMA = "CREATE TABLE t (k text PRIMARY KEY, v int[])"
APPEND = "INSERT INTO t VALUES (%s, ARRAY[%s]) ON CONFLICT (k) DO UPDATE SET v = t.v || excluded.v"


def connect(host):
    client = psycopg2.connect(host=host, user="postgres", sslmode="disable", gssencmode="disable")
    client.set_session(isolation_level="serializable")
    return client


def transact(client, steps):
    reads = []
    try:
        with client, client.cursor() as cursor:
            for f, key, value in steps:
                if f == "append":
                    cursor.execute(APPEND, (key, value))
                else:
                    cursor.execute("SELECT v FROM t WHERE k = %s", (key,))
                    reads.append((cursor.fetchone() or [[]])[0])
    except psycopg2.extensions.TransactionRollbackError as error:
        raise demi.Refused(str(error)) from None
    return reads


servers = {"db": demi.server("postgres", schema=SCHEMA)}
target = demi.replicated("postgres_lists", servers, connect=connect, transact=transact, faults=[])
