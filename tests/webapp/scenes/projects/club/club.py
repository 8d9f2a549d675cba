"""A club whose members come with signed tokens, and whose payments go through several libraries."""

import asyncio
import os
import sqlite3

import httpx
import jwt
import stripe
from flask import Flask, g, redirect, request, session

FIXED = bool(os.environ.get("FIXED"))
SCHEMA = """
    create table member (id integer primary key, email text unique);
    create table cart (id integer primary key, member_id integer references member, is_open integer);
    create table line (id integer primary key, cart_id integer references cart, quantity integer);
    create table stock (id integer primary key, remaining integer);
    create table counter (id integer primary key, value integer);
    create table invite (id integer primary key);
    create table session (id integer primary key, message text);
    insert into member values (1, 'ann@example.com');
    insert into cart values (5, 1, 1);
    insert into line values (1, 5, 1);
    insert into stock values (1, 1);
    insert into counter values (1, 0);
    insert into invite values (1);
    insert into session values (1, '');
"""
app = Flask(__name__)
app.secret_key = "a secret of more than thirty-two bytes"


def sql(text, *values):
    if "db" not in g:
        g.db = sqlite3.connect(app.config["DB"], isolation_level=None)
    return g.db.execute(text, values).fetchall()


@app.teardown_appcontext
def close(error):
    if "db" in g:
        g.db.close()


@app.post("/carts/<int:cart>/order")
def order(cart):
    member = session.get("user_id")
    if request.authorization:
        member = jwt.decode(request.authorization.token, app.secret_key, ["HS256"])["sub"]
    lines = sql("select quantity from line where cart_id = ?", cart)
    claim = "update cart set is_open = 0 where id = ? and member_id = ? and is_open returning id"
    if not lines or not sql(claim, cart, member):
        return {}, 409
    if not sql("select 1 from stock where remaining > 0"):
        return {}, 410
    sql("update stock set remaining = remaining - 1")
    return {}


def count(action):
    if action == "clear":
        sql("update counter set value = 0")
    else:
        [(value,)] = sql("select value from counter")
        sql("update counter set value = ?", value + 1)


@app.post("/rpc")
def rpc():
    count(request.json["method"])
    return {"jsonrpc": "2.0", "id": 1, "result": None}


@app.post("/form")
def form():
    count(request.form["action"])
    return ""


@app.post("/invite")
def accept():
    if not sql("select 1 from invite"):
        return "", 404
    sql("begin immediate")
    is_first = sql("select 1 from invite") and sql("delete from invite returning id")
    g.db.commit()
    sql("update session set message = ?", "welcome" if is_first else "too late")
    return redirect("/")


async def charge_in_a_coroutine(headers):
    async with httpx.AsyncClient(transport=app.config["TRANSPORT"]) as client:
        await client.post("https://pay.invalid/charges", headers=headers)


@app.post("/pay/<library>")
def pay(library):
    headers = {"Idempotency-Key": "fee"} if FIXED else {}
    for _ in range(3):
        try:
            if library == "stripe":
                stripe.Charge.create(amount=5, idempotency_key="fee" if FIXED else None)
            elif library == "coroutine":
                asyncio.run(charge_in_a_coroutine(headers))
            elif library == "function":
                httpx.post("https://pay.invalid/charges", headers=headers)
            else:
                with httpx.Client(transport=app.config["TRANSPORT"]) as client:
                    client.post("https://pay.invalid/charges", headers=headers)
            return {}
        except httpx.TimeoutException, stripe.APIConnectionError:
            continue
    return {}, 502
