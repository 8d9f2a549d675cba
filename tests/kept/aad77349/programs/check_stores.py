"""The same lost update on each database server, whose socket is in STORE_SOCKET."""

import os

from flask import Flask

SOCKET = os.environ.get("STORE_SOCKET", "")


def sell_one(url, table):
    from sqlalchemy import create_engine, text

    engine = create_engine(url)
    with engine.begin() as db:
        db.execute(text(f"CREATE TABLE IF NOT EXISTS {table} (id integer PRIMARY KEY, sold integer)"))
        db.execute(text(f"DELETE FROM {table}"))
        db.execute(text(f"INSERT INTO {table} VALUES (1, 0)"))
    app = Flask(__name__)

    @app.post(f"/{table}")
    def sell():
        with engine.begin() as db:
            sold = db.execute(text(f"SELECT sold FROM {table} WHERE id = 1")).scalar()
            db.execute(text(f"UPDATE {table} SET sold = :sold WHERE id = 1"), {"sold": sold + 1})
        return {}

    return app.test_client().post(f"/{table}")


def test_postgres():
    assert sell_one(f"postgresql+psycopg://app@/shop?host={SOCKET}", "pens").status_code == 200


def test_mariadb():
    url = f"mysql+pymysql://root@localhost/shop?unix_socket={SOCKET}"
    assert sell_one(url, "inks").status_code == 200


def test_redis():
    import redis

    app, store = Flask(__name__), redis.Redis(unix_socket_path=SOCKET)
    store.set("pads", 0)

    @app.post("/pads")
    def sell():
        store.set("pads", int(store.get("pads")) + 1)
        return {}

    assert app.test_client().post("/pads").status_code == 200
