"""A service with one race, which RACE names, for `web_races.py`.  FORM: `wrong` or `right`.

Its tables are in a SQLite file, or in PostgreSQL where DATABASE_URL says so.
"""

import os
import sqlite3
from contextlib import closing
from threading import Lock

from fastapi import FastAPI, HTTPException
from pydantic import BaseModel

URL, RACE = os.environ.get("DATABASE_URL"), os.environ["RACE"]
RIGHT = os.environ.get("FORM") == "right"
if URL:
    import psycopg
TABLES = """
create table if not exists items (id integer primary key, left_over integer not null);
create table if not exists accounts (id integer primary key, balance integer not null);
create table if not exists users (name varchar(80) not null {unique})
""".format(unique="unique" if RIGHT else "")
app = FastAPI()
selling = Lock()
locks = [Lock() for _ in range(100)]  # of accounts


def connect():
    """In SQLite, who begins to write first is alone until the commit."""
    return psycopg.connect(URL) if URL else sqlite3.connect("race.db", isolation_level=None)


def run(db, statement, *values):
    return db.execute(statement.replace("?", "%s") if URL else statement, values)


def one(db, statement, *values):
    row = run(db, statement, *values).fetchone()
    if row is None:
        raise HTTPException(404)
    return row[0]


with closing(connect()) as tables:
    for statement in TABLES.split(";"):
        run(tables, statement)
    tables.commit()


class Number(BaseModel):
    number: int


class User(BaseModel):
    name: str


class Transfer(BaseModel):
    from_account_id: int
    to_account_id: int


def make(table, column, number):
    with closing(connect()) as db:
        run(db, "begin immediate" if not URL else f"lock table {table}")
        made = one(db, f"select coalesce(max(id), 0) + 1 from {table}")
        run(db, f"insert into {table} (id, {column}) values (?, ?)", made, number)
        db.commit()
    return {"id": made}


if RACE == "item sold twice":

    @app.post("/items")
    def add_item(new: Number):
        return make("items", "left_over", new.number)

    @app.post("/items/{item_id}/buy")
    def buy(item_id: int):
        with closing(connect()) as db:
            if RIGHT and not URL:
                with selling:
                    return sell(db, item_id, "")
            return sell(db, item_id, "for update" if RIGHT else "")

    def sell(db, item_id, lock):
        left = one(db, f"select left_over from items where id = ? {lock}", item_id)
        if left < 1:
            raise HTTPException(409, "sold out")
        run(db, "update items set left_over = ? where id = ?", left - 1, item_id)
        db.commit()
        return {"left": left - 1}


if RACE == "lost deposit":

    @app.post("/accounts")
    def open_account():
        return make("accounts", "balance", 0)

    @app.post("/accounts/{account_id}/deposit")
    def deposit(account_id: int, given: Number):
        for _ in range(20):
            with closing(connect()) as db:
                if RIGHT:
                    run(
                        db,
                        "set transaction isolation level serializable"
                        if URL
                        else "begin immediate",
                    )
                try:
                    balance = one(db, "select balance from accounts where id = ?", account_id)
                    balance += given.number
                    run(db, "update accounts set balance = ? where id = ?", balance, account_id)
                    db.commit()
                    return {"balance": balance}
                except Exception as error:
                    if not (URL and isinstance(error, psycopg.errors.SerializationFailure)):
                        raise
        raise HTTPException(503)


if RACE == "name registered twice":

    @app.post("/users")
    def register(new: User):
        with closing(connect()) as db:
            if run(db, "select name from users where name = ?", new.name).fetchone():
                raise HTTPException(409, "taken")
            try:
                run(db, "insert into users (name) values (?)", new.name)
                db.commit()
            except Exception:
                if not RIGHT:
                    raise
                raise HTTPException(409, "taken") from None
        return {"name": new.name}


if RACE == "deadlock of transfers":

    @app.post("/accounts")
    def open_account():
        return make("accounts", "balance", 100)

    @app.post("/transfers")
    def transfer(given: Transfer):
        ends = given.from_account_id, given.to_account_id
        if ends[0] == ends[1]:
            raise HTTPException(409, "the same account")
        first, second = sorted(ends) if RIGHT else ends
        with closing(connect()) as db:
            if URL:
                one(db, "select id from accounts where id = ? for update", first)
                one(db, "select id from accounts where id = ? for update", second)
                return move(db, *ends)
            with locks[first]:
                one(db, "select id from accounts where id = ?", first)
                with locks[second]:
                    one(db, "select id from accounts where id = ?", second)
                    return move(db, *ends)

    def move(db, giver, taker):
        run(db, "update accounts set balance = balance - 1 where id = ?", giver)
        run(db, "update accounts set balance = balance + 1 where id = ?", taker)
        db.commit()
        return {"moved": 1}
