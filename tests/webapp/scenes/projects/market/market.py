"""A shop with one defect in each handler. With FIXED=1 it has none."""

import json
import os
import sqlite3

import requests
from flask import Flask, g, request

FIXED = bool(os.environ.get("FIXED"))
SCHEMA = """
    create table note (id integer primary key);
    create table tag (id integer primary key);
    create table visit (id integer primary key);
    create table card (id integer primary key, balance integer);
    create table item (id integer primary key, meta text);
    create table entry (id integer primary key, title text);
    create table stock (id integer primary key, reserved integer);
    create table basket (id integer primary key, owner text, state text);
    create table user (id integer primary key, username text unique, has_claimed integer, pin text unique);
    create table api_token (key text primary key, user_id integer references user);
    create table prize (id integer primary key, remaining integer);
    create table bill (id integer primary key, state text);
    create table account (id integer primary key, balance integer);
    insert into card values (1, 100);
    insert into item values (1, '{}');
    insert into entry values (1, 'one'), (2, 'two');
    insert into stock values (1, 0);
    insert into basket values (7, 'ann', 'open');
    insert into user values (1, 'ann', 0, 'K2');
    insert into api_token values ('0123456789abcdef0123', 1);
    insert into prize values (1, 1);
    insert into bill values (1, 'open');
    insert into account values (1, 100), (2, 0);
"""
app = Flask(__name__)


def sql(text, *values):
    if "db" not in g:
        g.db = sqlite3.connect(app.config["DB"], isolation_level=None)
    return g.db.execute(text, values).fetchall()


@app.teardown_appcontext
def close(error):
    if "db" in g:
        g.db.close()


def spend():
    if FIXED:
        sql("update card set balance = balance - 30 where id = 1")
    else:
        [(balance,)] = sql("select balance from card where id = 1")
        sql("update card set balance = ? where id = 1", balance - 30)


PROCEDURES = {
    "noteAdd": lambda: sql("insert into note default values"),
    "tagAdd": lambda: sql("insert into tag default values"),
    "visitAdd": lambda: sql("insert into visit default values"),
    "cardSpend": spend,
}


@app.post("/graphql")
def graphql():
    field = request.json["query"].split("{")[1].strip()
    PROCEDURES[field]()
    return {"data": {field: {"errors": []}}}


@app.patch("/item/1/meta")
def merge():
    if FIXED:
        sql("update item set meta = json_patch(meta, ?) where id = 1", json.dumps(request.json))
    else:
        [(meta,)] = sql("select meta from item where id = 1")
        sql("update item set meta = ? where id = 1", json.dumps(json.loads(meta) | request.json))
    return {}


@app.get("/entries")
def entries():
    if FIXED:
        return [title for (title,) in sql("select title from entry")]
    ids = sql("select id from entry")
    return [sql("select title from entry where id = ?", *key)[0][0] for key in ids]


@app.delete("/entries/<int:key>")
def delete(key):
    return ("", 204) if sql("delete from entry where id = ? returning id", key) else ("", 404)


@app.post("/basket")
def fill():
    owner = request.headers["X-User"]
    if request.args.get("only") and sql("select 1 from basket where owner = ?", owner):
        return {}, 409
    [(key,)] = sql("insert into basket (owner, state) values (?, 'open') returning id", owner)
    return {"id": key}, 201


@app.post("/basket/<int:key>/checkout")
def checkout(key):
    claim = "update basket set state = 'ordered' where id = ? and state = 'open' returning id"
    if FIXED:
        sql("begin immediate")
    if not sql(claim, key):
        return {}, 409
    [(reserved,)] = sql("select reserved from stock where id = 1")
    sql("update stock set reserved = ? where id = 1", reserved + 1)
    g.db.commit()
    return {}


@app.post("/prize")
def claim_prize():
    token = request.headers["Authorization"].removeprefix("Bearer ")
    [(user,)] = sql("select user_id from api_token where key = ?", token)
    if FIXED:
        sql("begin immediate")
    if not sql(
        "update user set has_claimed = 1 where id = ? and not has_claimed returning id", user
    ):
        return {}, 409
    is_left = sql("select 1 from prize where remaining > 0")
    if is_left:
        sql("update prize set remaining = remaining - 1")
    g.db.commit()
    return {}, 200 if is_left else 410


@app.post("/bills/<int:key>/pay")
def pay(key):
    headers = {"Idempotency-Key": f"bill-{key}"} if FIXED else {}
    if not sql("select 1 from bill where id = ? and state = 'open'", key):
        return {}, 409
    for _ in range(3):
        try:
            requests.post("https://pay.invalid/charges", json={"amount": 5}, headers=headers)
            break
        except requests.RequestException:
            continue
    is_first = sql(
        "update bill set state = 'paid' where id = ? and state = 'open' returning id", key
    )
    return {}, 200 if is_first else 409


@app.post("/transfer")
def transfer():
    if FIXED:
        sql("begin immediate")
    sql("update account set balance = balance - 10 where id = 1")
    sql("update account set balance = balance + 10 where id = 2")
    g.db.commit()
    return {}
