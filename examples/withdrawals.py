"""Two withdrawals on PostgreSQL, from accounts that may be overdrawn as long as their sum is not.

demi explore examples/withdrawals.py --scenario '*' --each       # apt-get install postgresql
"""

import psycopg2

import demi

SCHEMA = """
    CREATE TABLE accounts (name text PRIMARY KEY, balance int);
    INSERT INTO accounts VALUES ('checking', 50), ('savings', 50)
"""


def connect(host):
    return psycopg2.connect(host=host, user="postgres", sslmode="disable", gssencmode="disable")


def withdraw(client, level, account, amount):
    client.isolation_level = level
    try:
        with client, client.cursor() as cursor:
            cursor.execute("SELECT sum(balance) FROM accounts")
            if cursor.fetchone()[0] < amount:
                return "declined"
            cursor.execute(
                "UPDATE accounts SET balance = balance - %s WHERE name = %s", (amount, account)
            )
    except psycopg2.extensions.TransactionRollbackError:
        return "aborted"
    return "paid"


def read_total(client):
    with client, client.cursor() as cursor:
        cursor.execute("SELECT sum(balance) FROM accounts")
        return cursor.fetchone()[0]


def generate(turn):
    yield turn.call("withdraw", "read committed", "checking", 0)
    yield turn.call("read_total")


def never_overdrawn(operations):
    for one in operations:
        if one.f == "read_total" and one.status == "ok" and one.result < 0:
            return f"the accounts hold {one.result} together", [one]
    return None


arguments = {"withdraw": ["level", "account", "amount"], "read_total": []}
target = demi.replicated(
    "withdrawals",
    {"db": demi.server("postgres", schema=SCHEMA)},
    connect=connect,
    workload=demi.Workload(arguments, generate, never_overdrawn),
    operations={"withdraw": withdraw, "read_total": read_total},
)


def withdraw_twice(run, level):
    yield run.operation("withdraw", level, "checking", 70, wait=False)
    yield run.operation("withdraw", level, "savings", 70, client=2, wait=False)
    yield run.operation("read_total")


@target.scenario
def read_committed(run):
    yield from withdraw_twice(run, "read committed")


@target.scenario
def repeatable_read(run):
    yield from withdraw_twice(run, "repeatable read")


@target.scenario
def serializable(run):
    yield from withdraw_twice(run, "serializable")
