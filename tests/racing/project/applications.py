"""Small applications of one operation each, with the grade that every entrance must give them."""

import base64
import hmac
import secrets
import time
import warnings
from collections import namedtuple

from flask import Flask
from stores import connect

STATE, SUCCESSES, ERROR, NOTE, CLEAN = "wrong state", "extra success", "error", "note", "clean"
SQLITE, POSTGRES, MARIADB, REDIS = ["sqlite"], ["postgres"], ["mariadb"], ["redis"]
SQL = SQLITE + POSTGRES + MARIADB
Application = namedtuple("Application", "handler grade databases schema")
APPLICATIONS = {}


def application(grade, databases, *schema):
    def add(handler):
        APPLICATIONS[handler.__name__] = Application(handler, grade, databases, schema)

    return add


def table(name, columns, row=""):
    create = [f"DROP TABLE IF EXISTS {name}", f"CREATE TABLE {name} ({columns})"]
    return [*create, f"INSERT INTO {name} VALUES ({row})"] if row else create


def number(name, value=0):
    return table(name, "id int PRIMARY KEY, n int", f"1, {value}")


def build(url, names):
    app, store = Flask(__name__), connect(url)
    for name in names:
        handler = APPLICATIONS[name].handler
        app.post(f"/{name}", endpoint=name)(lambda handler=handler: handler(store))
        for statement in APPLICATIONS[name].schema:
            store(statement)
    return app


# ---- counters


@application(STATE, SQL, *number("likes"))
def lost_update(db):
    [(n,)] = db("SELECT n FROM likes WHERE id = 1")
    db("UPDATE likes SET n = :n WHERE id = 1", n=n + 1)
    return {}


@application(CLEAN, SQL, *number("hits"))
def atomic_increment(db):
    db("UPDATE hits SET n = n + 1 WHERE id = 1")
    return {}


@application(STATE, POSTGRES + MARIADB, *number("stock", 90))
def transaction_without_lock(db):
    with db.transaction() as send:
        [(n,)] = send("SELECT n FROM stock WHERE id = 1")
        send("UPDATE stock SET n = :n WHERE id = 1", n=n - 1)
    return {}


@application(CLEAN, SQL, *number("shelves", 90))
def transaction_with_lock(db):
    with db.transaction() as send:
        [(n,)] = send("SELECT n FROM shelves WHERE id = 1" + db.lock)
        send("UPDATE shelves SET n = :n WHERE id = 1", n=n - 1)
    return {}


@application(NOTE, SQLITE + MARIADB, *number("pages"))
def optimistic_lock(db):
    [(n,)] = db("SELECT n FROM pages WHERE id = 1")
    changed = db("UPDATE pages SET n = :n + 1 WHERE id = 1 AND n = :n", n=n)
    return {}, 200 if changed else 409


@application(NOTE, SQLITE, *number("scores"))
def read_after_commit(db):
    db("UPDATE scores SET n = n + 1 WHERE id = 1")
    return {"score": db("SELECT n FROM scores WHERE id = 1")[0][0]}


@application(STATE, SQLITE, *number("[parts]"))
def bracketed_table(db):
    [(n,)] = db("SELECT n FROM [parts] WHERE id = 1")
    db("UPDATE [parts] SET n = :n WHERE id = 1", n=n + 1)
    return {}


# ---- things that may happen once


@application(STATE, SQLITE + POSTGRES, *table("subscribers", "name varchar(20)"))
def check_then_insert(db):
    if not db("SELECT 1 FROM subscribers WHERE name = 'ann'"):
        db("INSERT INTO subscribers VALUES ('ann')")
    return {}


@application(ERROR, SQL, *table("members", "name varchar(20) PRIMARY KEY"))
def unhandled_conflict(db):
    if db("SELECT 1 FROM members WHERE name = 'ann'"):
        return {}, 409
    db("INSERT INTO members VALUES ('ann')")
    return {}, 201


@application(CLEAN, SQLITE + POSTGRES, *table("guests", "name varchar(20) PRIMARY KEY"))
def handled_conflict(db):
    try:
        db("INSERT INTO guests VALUES ('ann')")
    except db.conflict:
        return {}, 409
    return {}, 201


@application(SUCCESSES, SQL, *number("coupons"))
def coupon_used_twice(db):
    if db("SELECT n FROM coupons WHERE id = 1") != [(0,)]:
        return {}, 410
    db("UPDATE coupons SET n = 1 WHERE id = 1")
    return {}


@application(CLEAN, SQLITE + MARIADB, *number("vouchers"))
def guarded_update(db):
    return {}, 200 if db("UPDATE vouchers SET n = 1 WHERE id = 1 AND n = 0") else 410


@application(STATE, SQLITE, *table("tags", "name varchar(20)", "'old'"))
def replace_all_rows(db):
    db("DELETE FROM tags")
    db("INSERT INTO tags VALUES ('new')")
    return {}


# ---- names that an excuse knows


@application(STATE, SQLITE + POSTGRES, *table("tasks", "id int, elapsed int", "1, 0"))
def column_named_elapsed(db):
    [(total,)] = db("SELECT elapsed FROM tasks WHERE id = 1")
    db("UPDATE tasks SET elapsed = :total WHERE id = 1", total=total + 15)
    return {}


@application(STATE, SQLITE + POSTGRES, *table("revisions", "number int"))
def table_named_revisions(db):
    [(last,)] = db("SELECT coalesce(max(number), 0) FROM revisions")
    db("INSERT INTO revisions VALUES (:number)", number=last + 1)
    return {}, 201


@application(NOTE, SQL, *number("doors"), *table("door_history", "what varchar(20)"))
def audit_trail(db):
    if db("SELECT n FROM doors WHERE id = 1") == [(0,)]:
        db("UPDATE doors SET n = 1 WHERE id = 1")
        db("INSERT INTO door_history VALUES ('opened')")
    return {}


@application(NOTE, SQLITE, *number("logins"), *table("user_sessions", "name varchar(20)"))
def second_session(db):
    db("UPDATE logins SET n = n + 1 WHERE id = 1")
    if not db("SELECT 1 FROM user_sessions WHERE name = 'ann'"):
        db("INSERT INTO user_sessions VALUES ('ann')")
    return {}


@application(STATE, SQLITE, *number("codes"), *table("code_sessions", "name varchar(20)"))
def one_time_code(db):
    if db("SELECT n FROM codes WHERE id = 1") != [(0,)]:
        return {}, 401
    db("UPDATE codes SET n = 1 WHERE id = 1")
    db("INSERT INTO code_sessions VALUES ('ann')")
    return {}


@application(NOTE, SQLITE, *number("thumbnails"))
def cached_flag(db):
    is_cached = db("SELECT n FROM thumbnails WHERE id = 1") != [(0,)]
    if not is_cached:
        db("UPDATE thumbnails SET n = 64 WHERE id = 1")
    return {"width": 64, "cached": is_cached}


@application(NOTE, SQLITE, *number("drafts"))
def delete_twice(db):
    if not db("SELECT n FROM drafts WHERE id = 1"):
        return {}, 404
    db("DELETE FROM drafts WHERE id = 1")
    return {}


@application(CLEAN, SQLITE, *table("visitors", "name varchar(40), data varchar(200)"))
def signed_value(db):
    # Django's format. The stamp changes as often as it can, so no two runs agree on which rows are equal.
    name, stamp = secrets.token_hex(16), f"{time.time_ns() % 2**36 // 10**7:08x}"
    text = f"eyJ1c2VyIjoxfQ:{stamp}"
    digest = base64.urlsafe_b64encode(hmac.digest(b"key", text.encode(), "sha256")).decode()
    db("SELECT 1 FROM visitors WHERE name = :name", name=name)
    db("INSERT INTO visitors VALUES (:name, :data)", name=name, data=f"{text}:{digest[:43]}")
    return {}


@application(CLEAN, SQLITE, *number("tokens"))
def harmless_warning(db):
    if db("SELECT n FROM tokens") and not db("DELETE FROM tokens"):
        warnings.warn("the row was already gone", stacklevel=1)
    return {}


# ---- Redis


@application(STATE, REDIS)
def get_then_set(redis):
    redis.set("views", int(redis.get("views") or 0) + 1)
    return {}


@application(CLEAN, REDIS)
def increment(redis):
    redis.incr("clicks")
    return {}


@application(SUCCESSES, REDIS)
def exists_then_set(redis):
    if redis.exists("seat"):
        return {}, 409
    redis.set("seat", "ann")
    return {}


@application(CLEAN, REDIS)
def set_if_absent(redis):
    return {}, 200 if redis.set("room", "ann", nx=True) else 409


@application(CLEAN, REDIS)
def watched_update(redis):
    def add(pipeline):
        total = int(pipeline.get("total") or 0)
        pipeline.multi()
        pipeline.set("total", total + 1)

    redis.transaction(add, "total")
    return {}


@application(STATE, REDIS)
def bounded_list(redis):
    if redis.llen("waiting") < 1:
        redis.rpush("waiting", "ann")
    return {}


@application(NOTE, REDIS)
def session_counter(redis):
    redis.set("session:7", int(redis.get("session:7") or 0) + 1)
    redis.incr("visits")
    return {}


@application(NOTE, REDIS)
def busy_while_locked(redis):
    if not redis.set("busy", 1, nx=True):
        return {}, 409
    redis.incr("exports")
    redis.delete("busy")
    return {}
