"""Scratch servers on which `app` may create only databases, and `admin` also accounts."""

import pytest
from scratch_servers import scratch_server

from .cases import Server


@pytest.fixture(scope="module")
def postgres():
    pytest.importorskip("psycopg")
    with scratch_server("postgres") as client:
        server = Server(client)
        server.run(
            "create role app login createdb; create role admin login createdb createrole;"
            " create role root login superuser; create role tenant role app, admin;"
        )
        yield server


@pytest.fixture(scope="module")
def mariadb():
    pytest.importorskip("pymysql")
    with scratch_server("mariadb", checks_rights=True) as client:
        server = Server(client)
        server.run(
            "drop database if exists test; create user app@localhost, admin@localhost;"
            " grant all on *.* to app@localhost; revoke create user on *.* from app@localhost;"
            " grant all on *.* to admin@localhost with grant option"
        )
        yield server
