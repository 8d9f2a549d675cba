"""A client of a scratch server that is not known to be this user's must give the password."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pg8000.native
import pymysql
import pytest
import redis

from demi.servers.databases import database_kind
from demi.webapp.outside.stub import Stub
from demi.webapp.wire import traffic
from demi.webapp.wire.front import HttpFront
from demi.webapp.wire.options import CommandOptions
from demi.webapp.wire.sources import Preload
from demi.webapp.wire.stores import LOOPBACK, Store

pytestmark = pytest.mark.slow


def ask_postgres(port, password):
    with pg8000.native.Connection("ann", LOOPBACK, "shop", port, password) as connection:
        return connection.run("select 7")[0][0]


def ask_mariadb(port, password):
    login = {"user": "ann", "password": password, "database": "shop"}
    with pymysql.connect(host=LOOPBACK, port=port, **login) as connection:
        cursor = connection.cursor()
        cursor.execute("select 7")
        return cursor.fetchone()[0]


def ask_redis(port, password, protocol=2):
    pool = redis.ConnectionPool(host=LOOPBACK, port=port, password=password, protocol=protocol)
    with redis.Redis.from_pool(pool) as client:
        return int(client.echo(7))


def greet_redis(port, password):
    return ask_redis(port, password, protocol=3)


@pytest.mark.parametrize(
    ("kind", "ask"),
    [
        pytest.param("postgres", ask_postgres, marks=pytest.mark.needs("postgres")),
        pytest.param("mariadb", ask_mariadb, marks=pytest.mark.needs("mariadb")),
        pytest.param("redis", ask_redis, marks=pytest.mark.needs("redis")),
        pytest.param("redis", greet_redis, marks=pytest.mark.needs("redis")),
    ],
)
def test_only_the_password_lets_an_unknown_client_in(tmp_path, monkeypatch, kind, ask):
    with (
        closing(Store(database_kind(kind), 0, binds=False)) as store,
        closing(HttpFront(CommandOptions((), str(tmp_path)), Stub())) as front,
        closing(traffic.Traffic([store], front, Preload(tmp_path), str(tmp_path))) as relay,
        ThreadPoolExecutor(1) as clients,
    ):

        def try_login(password, *, is_own):
            monkeypatch.setattr(traffic, "is_of_this_user", lambda *ports: is_own)
            answer = clients.submit(ask, store.port, password)
            while not answer.done():
                relay.relay(0.01)
            return None if answer.exception() else answer.result()

        assert try_login(store.password, is_own=None) == 7
        assert try_login("", is_own=True) == 7
        assert not relay.problems
        assert try_login("demi", is_own=None) is None
        assert try_login("", is_own=False) is None
        assert "lacked its password" in next(iter(relay.problems))
