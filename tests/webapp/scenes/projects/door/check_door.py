"""A door that counts wrong PINs, and whose sign is replaced while others read it."""

import os
import sqlite3
from contextlib import closing

import pytest
from flask import Flask, request

FIXED = bool(os.environ.get("FIXED"))
app = Flask(__name__)


def sql(text, *values):
    with closing(sqlite3.connect(app.config["DB"], isolation_level=None)) as database:
        return database.execute(text, values).fetchall()


@pytest.fixture
def client(tmp_path):
    app.config["DB"] = str(tmp_path / "door.db")
    sql("create table door (id integer primary key, misses integer)")
    sql("create table sign (id integer primary key, words text)")
    sql("insert into door values (1, 0)")
    sql("insert into sign values (1, 'closed')")
    return app.test_client()


@app.post("/open")
def open_door():
    if FIXED:
        sql("update door set misses = misses + 1 where id = 1")
    else:
        ((misses,),) = sql("select misses from door where id = 1")
        sql("update door set misses = ? where id = 1", misses + 1)
    return {}, 403


@app.get("/sign")
def read_sign():
    return {"words": sql("select words from sign where id = 1")[0][0]}


@app.put("/sign")
def replace_sign():
    if not FIXED:
        sql("delete from sign where id = 1")
    sql("insert or replace into sign values (1, ?)", request.json["words"])
    return {}


def test_wrong_pin(client):
    assert client.post("/open").status_code == 403


def test_sign(client):
    assert client.put("/sign", json={"words": "open"}).status_code == 200
    assert client.get("/sign").json == {"words": "open"}
