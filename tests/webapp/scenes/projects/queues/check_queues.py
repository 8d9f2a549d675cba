"""The same racy task and the same early enqueue with the queue that QUEUE names."""

import asyncio
import os
import sqlite3
from contextlib import closing

import pytest
from flask import Flask

QUEUE = os.environ["QUEUE"]
app = Flask(__name__)


def connect():
    return closing(sqlite3.connect("queues.db"))


def add_point(key):
    with connect() as db, db:
        [(points,)] = db.execute("select points from player where id = ?", (key,)).fetchall()
        db.execute("update player set points = ? where id = ?", (points + 1, key))


if QUEUE == "dramatiq":
    import dramatiq
    from dramatiq.brokers.stub import StubBroker

    call = dramatiq.actor(add_point, broker=StubBroker())
    enqueue = call.send
elif QUEUE == "huey":
    import huey

    enqueue = huey.MemoryHuey().task()(add_point)
    call = enqueue.call_local
elif QUEUE == "rq":
    import fakeredis
    from rq.decorators import job

    add_point = call = job("default", connection=fakeredis.FakeRedis())(add_point)
    enqueue = add_point.delay
elif QUEUE == "arq":
    from unittest import mock

    import arq  # noqa: F401

    async def add(context, key):
        add_point(key)

    class WorkerSettings:
        functions = (add,)

    def call(key):
        asyncio.run(add({}, key))

    def enqueue(key):
        asyncio.run(mock.AsyncMock().enqueue_job("add", key))
else:
    import django
    from django.conf import settings
    from django.core import management

    backend = "django_tasks.backends.dummy.DummyBackend"
    settings.configure(TASKS={"default": {"BACKEND": backend}})
    django.setup()
    if QUEUE == "django_tasks":
        from django_tasks import task

        add_point_later = task(add_point)
        call, enqueue = add_point_later.call, add_point_later.enqueue
    else:

        class Command(management.BaseCommand):
            def add_arguments(self, parser):
                parser.add_argument("key", type=int)

            def handle(self, key, **options):
                add_point(key)

        management.get_commands()["add_point"] = Command()

        def call(key):
            management.call_command("add_point", key)


@app.post("/players")
def join():
    with connect() as db, db:
        enqueue(db.execute("insert into player (points) values (0)").lastrowid)
    return {}


@pytest.fixture(autouse=True)
def _database():
    with connect() as db:
        db.executescript("""
            drop table if exists player;
            create table player (id integer primary key, points integer);
            insert into player values (1, 0);
        """)


def test_call():
    call(1)
    with connect() as db:
        assert db.execute("select points from player").fetchall() == [(1,)]


@pytest.mark.skipif(QUEUE == "command", reason="A command is not enqueued.")
def test_enqueue():
    assert app.test_client().post("/players").status_code == 200
