"""Web applications as they are: planted races are found, and their right forms are clean."""

from __future__ import annotations

import sqlite3
import sys
from contextlib import contextmanager
from pathlib import Path

import pytest
from marks import short_and_long

import demi
from demi.core.errors import TargetError
from demi.core.events import External, Kind
from demi.engine.loading.loader import load_target
from demi.engine.loading.settings import read_configuration
from demi.fuzzer.plan import generate, make_plan
from demi.fuzzer.record import record_run
from demi.fuzzer.run import one_run
from demi.scheduler.execute import Subject
from demi.webapp.inprocess.clients import ClientAnswers
from demi.webapp.inprocess.discovery import run_until_quiescent

pytest.importorskip("fastapi")

HEAD = """
from __future__ import annotations
import asyncio, itertools, sqlite3, threading, uuid
from typing import Annotated
from fastapi import Body, FastAPI, HTTPException
from pydantic import BaseModel
app = FastAPI()
class Item(BaseModel):
    name: str
    left: int = 1
"""
SHOP = (
    HEAD
    + """
items, gate = {}, asyncio.Lock()
@app.post("/items")
async def add(item: Item):
    items[len(items) + 1] = {"id": len(items) + 1, "left": item.left}
    return items[len(items)]
@app.post("/items/{item_id}/buy")
async def buy(item_id: int):
    async with LOCK:
        if items[item_id]["left"] < 1:
            raise HTTPException(410, "sold out")
        await asyncio.sleep(0.05)
        items[item_id]["left"] -= 1
    return {"ok": True}
"""
)
BANK = (
    HEAD
    + """
def connect():
    db = sqlite3.connect("bank.db", isolation_level=None)
    db.execute("CREATE TABLE IF NOT EXISTS accounts (name TEXT PRIMARY KEY, balance INTEGER)")
    return db
@app.post("/deposits")
def deposit(item: Item):
    db = connect()
    db.execute("BEGIN")
    row = db.execute("SELECT balance FROM accounts WHERE name = ?", (item.name,)).fetchone()
    if LATE: db.execute("COMMIT")
    balance = (row[0] if row else 0) + item.left
    db.execute("INSERT OR REPLACE INTO accounts VALUES (?, ?)", (item.name, balance))
    if not LATE: db.execute("COMMIT")
"""
)
USERS = (
    HEAD
    + """
users = {}
@app.post("/users")
def register(item: Item):
    made = {"id": str(uuid.uuid4())}
    if item.name in users:
        raise HTTPException(400, "taken")
    BETWEEN
    users[item.name] = made
    return users[item.name]
@app.get("/users")
def all_users():
    return users
"""
)
SEATS = (
    HEAD
    + """
seats, gate = {}, threading.Lock()
@app.post("/seats")
def take(item: Item):
    with gate:
        taken = item.name in seats
        BETWEEN
            seats[item.name] = item.left
    return taken
"""
)
CARDS = (  # one waits for the lock that the other has, and both have read what is left
    HEAD
    + """
cards, gate = {}, threading.Lock()
@app.post("/cards")
def spend(item: Annotated[Item, Body()]):
    with gate:
        card = cards.setdefault(item.name, {"left": 1})
    BETWEEN
        left = card["left"]
        if left < 1:
            raise HTTPException(410, "empty")
        with again:
            card["left"] = left - 1
"""
)
TRANSFERS = (
    HEAD
    + """
locks = {"ann": threading.Lock(), "bob": threading.Lock()}
class Transfer(BaseModel):
    source: str
    target: str
@app.post("/transfers")
def transfer(one: Transfer):
    if one.source == one.target:
        raise HTTPException(400)
    first, second = ORDER
    with locks[first]:
        uuid.uuid4()
        with locks[second]:
            return "moved"
"""
)
COUPONS = (
    HEAD
    + """
coupons, gate = {}, asyncio.Lock()
@app.post("/coupons")
async def add():
    coupons[str(len(coupons) + 1)] = 1
    return {"code": str(len(coupons))}
@app.post("/redeem/{code}")
async def redeem(code: str):
    async with LOCK:
        if not coupons.get(code):
            raise HTTPException(410, "used")
        await asyncio.sleep(0)
        coupons[code] -= 1
"""
)


INVOICES = (  # rows are sent in the order in which SQLAlchemy has loaded their columns
    HEAD
    + """
from sqlalchemy import create_engine, func, select
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column
class Base(DeclarativeBase): pass
class Invoice(Base):
    __tablename__ = "invoices"
    id: Mapped[int] = mapped_column(primary_key=True)
    serial: Mapped[int]
    name: Mapped[str]
    left: Mapped[int]
engine = create_engine("sqlite:///invoices.db")
Base.metadata.create_all(engine)
@app.post("/invoices")
def add(item: Item):
    with Session(engine) as session:
        last = session.scalar(select(func.max(Invoice.serial))) or 0
        made = Invoice(serial=last + 1, name=item.name, left=item.left)
        session.add(made)
        session.commit()
        session.refresh(made)
        return {name: value for name, value in vars(made).items() if name[0] != "_"}
"""
)
COUNTER = """
import sqlite3
from flask import Flask, jsonify, request
app = Flask(__name__)
@app.post("/counters")
def add():
    name = request.get_json()["name"]
    with sqlite3.connect("counters.db") as db:
        db.execute("CREATE TABLE IF NOT EXISTS counters (name TEXT PRIMARY KEY, value INTEGER)")
        row = db.execute("SELECT value FROM counters WHERE name = ?", (name,)).fetchone()
        value = (row[0] if row else 0) + 1
        db.execute("INSERT OR REPLACE INTO counters VALUES (?, ?)", (name, value))
    return jsonify(ok=True)
"""

VOUCHERS = """
import sqlite3
from flask import Blueprint, Flask, abort, current_app, g, jsonify, request
vouchers = Blueprint("vouchers", __name__)
def db():
    if "db" not in g:
        g.db = sqlite3.connect(current_app.config["DATABASE"])
        g.db.execute("CREATE TABLE IF NOT EXISTS vouchers (code TEXTUNIQUE, uses INTEGER)")
    return g.db
@vouchers.post("/vouchers")
def add():
    data = request.get_json()
    code, uses = data["code"], int(data["uses"]) + int(data.get("more", 0))
    if db().execute("SELECT 1 FROM vouchers WHERE code = ?", (code,)).fetchone():
        abort(409)
    try:
        db().execute("INSERT INTO vouchers VALUES (?, ?)", (code, uses))
    except sqlite3.IntegrityError:
        abort(409)
    db().commit()
    return jsonify(code=code), 201
def create_app():
    app = Flask(__name__)
    app.config["DATABASE"] = "vouchers.db"
    app.register_blueprint(vouchers)
    app.teardown_appcontext(lambda _: g.pop("db").close() if "db" in g else None)
    return app
app = create_app()
"""


@contextmanager
def subject_of(source: str, folder: Path, monkeypatch, place: str = "app"):
    (folder / "shop").mkdir()
    (folder / "shop" / "__init__.py").touch()
    (folder / "shop" / "main.py").write_text(source)
    for name in ("shop", "shop.main"):  # one that was no application stays
        monkeypatch.delitem(sys.modules, name, raising=False)
    monkeypatch.chdir(folder)
    monkeypatch.setattr(sys, "path", [*sys.path])
    target = load_target(f"shop.main:{place}", read_configuration(folder)).target
    with Subject(target, dict(target.defaults)) as subject:
        yield subject, make_plan(target, subject.config, (), "", 3, 0, seed=1)


def first_violation(subject, plan, runs):
    for number in range(runs):
        found = one_run(subject, plan, number).violation
        if found is not None:
            return number, found
    return None


@pytest.mark.slow
@pytest.mark.parametrize(
    ("source", "key", "last"),
    [
        (SHOP.replace("LOCK:", "asyncio.Lock():"), "wrong state: memory shop.main.items", "410"),
        (
            COUPONS.replace("LOCK:", "asyncio.Lock():"),
            "wrong state: memory shop.main.coupons",
            "410",
        ),
        (
            BANK.replace("LATE", "True"),
            "wrong state: table accounts in deposit:713a",
            "table accounts",
        ),
        (
            USERS.replace("BETWEEN", "uuid.uuid4()"),
            "extra success: POST /users",
            "400",
        ),
        (  # between two blocks with a lock
            SEATS.replace("    BETWEEN", "if not taken:\n        with gate:"),
            "extra success: POST /seats",
            "true",
        ),
        (
            CARDS.replace("BETWEEN", "again = gate\n    if again:"),
            "extra success: POST /cards",
            "empty",
        ),
        (COUNTER, "wrong state: table counters in add:5ccc", "table counters"),
        (INVOICES, "wrong state: table invoices in add:c38c", "serial"),
        (VOUCHERS.replace("UNIQUE", ""), "wrong state: table vouchers in add:b62b", "409"),
        (
            TRANSFERS.replace("ORDER", "one.source, one.target"),
            "error: status of POST /transfers",
            "200 moved",
        ),
    ],
)
def test_a_planted_race_is_found_and_repeats(source, key, last, tmp_path, monkeypatch):
    with subject_of(source, tmp_path, monkeypatch) as (subject, plan):
        found = first_violation(subject, plan, 150)
        assert found is not None
        number, violation = found
        assert violation.detail.group == key
        rows = violation.detail.rows
        sequential = rows[[label for label, _, _ in rows].index("sequential") :]
        assert any(last in " ".join(row) for row in sequential if row[0] != "race")
        assert record_run(subject, plan, number).violation == violation  # which replays it as well
    assert not list(tmp_path.glob("*.db"))


@pytest.mark.slow
@pytest.mark.parametrize("runs", short_and_long(20, 200))
@pytest.mark.parametrize(
    "source",
    [
        SHOP.replace("LOCK:", "gate:"),
        COUPONS.replace("LOCK:", "gate:"),
        BANK.replace("LATE", "False").replace('"BEGIN"', '"BEGIN IMMEDIATE"'),
        USERS.replace("BETWEEN", "made['known'] = len(users)"),
        SEATS.replace("BETWEEN", "if not taken:"),
        CARDS.replace("BETWEEN", "again = threading.Lock()\n    with gate:"),
        TRANSFERS.replace("ORDER", "sorted([one.source, one.target])"),
        VOUCHERS.replace("UNIQUE", " UNIQUE"),
    ],
)
def test_the_right_form_is_clean(source, runs, tmp_path, monkeypatch):
    with subject_of(source, tmp_path, monkeypatch) as (subject, plan):
        assert first_violation(subject, plan, runs) is None


@pytest.mark.slow
def test_a_locked_database_can_be_opened(tmp_path, monkeypatch):
    alone = """
@app.post("/items")
def add(item: Item):
    with sqlite3.connect("items.db", isolation_level=None) as db:
        db.execute("BEGIN EXCLUSIVE")
        sqlite3.connect("items.db").close()
"""
    with subject_of(HEAD + alone, tmp_path, monkeypatch) as (subject, _):
        assert len(subject.target.scope.before(subject.config)) == 1  # it succeeds


@pytest.mark.slow
def test_a_run_begins_with_the_tables_of_the_project_and_leaves_them(tmp_path, monkeypatch):
    with sqlite3.connect(tmp_path / "bank.db") as real:
        real.execute("CREATE TABLE accounts (name TEXT PRIMARY KEY, balance INTEGER)")
        real.execute("INSERT INTO accounts VALUES ('ann', 100), ('bob', 100)")
    before = (tmp_path / "bank.db").read_bytes()
    with subject_of(BANK.replace("LATE", "True"), tmp_path, monkeypatch) as (subject, plan):
        _, violation = first_violation(subject, plan, 50)
        left = next(text for _, part, text in violation.detail.rows if part == "table accounts")
        assert '"balance": 101' in left
    assert (tmp_path / "bank.db").read_bytes() == before


@pytest.mark.slow
def test_a_client_that_waits_for_an_answer_asks_on_another_connection(tmp_path, monkeypatch):
    item = {"operation": "POST /items", "method": "POST", "path": "/items", "body": {"name": "ann"}}
    with subject_of(SHOP.replace("LOCK:", "gate:"), tmp_path, monkeypatch) as (subject, _):
        world = subject.target.make(dict(subject.target.defaults))
        try:
            world.reset(1)
            run_until_quiescent(world)
            for at in range(3):
                args = {"part": "at once", "at": at, "request": item}
                ask = External(Kind.INJECT, ("c1",), "ask", args)
                step = world.step(world.offer((ask,))[0])
                assert not step.log
            run_until_quiescent(world)
            assert ClientAnswers(world.hosts[1]).answers == (200, 200, 200)
        finally:
            world.close()


@pytest.mark.slow_after(1)
@pytest.mark.parametrize(
    ("source", "place", "said"),
    [
        ("import nothing_like_it", "app", "No module named 'nothing_like_it'"),
        ("import os\nPORT = int(os.getenv('NO_SUCH_PORT'))", "app", "the variable NO_SUCH_PORT"),
        (HEAD, "app", "no operation that could be raced"),
        (HEAD, "api", "shop.main has no api"),
        (HEAD, "Item", "Item in shop.main is no target"),
    ],
)
def test_what_cannot_be_tested_says_why(source, place, said, tmp_path, monkeypatch):
    with pytest.raises(TargetError, match=said), subject_of(source, tmp_path, monkeypatch, place):
        pass


@pytest.mark.slow
def test_a_file_is_enough(tmp_path, monkeypatch):
    (tmp_path / "stall.py").write_text(SHOP.replace("LOCK:", "gate:"))
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", [*sys.path])
    configuration = read_configuration(tmp_path)
    assert load_target("stall.py", configuration).source == "stall.py:app"
    with pytest.raises(TargetError) as caught:
        load_target("stall", configuration)
    assert caught.value.remedy == "stall.py is here: name that"
    with pytest.raises(TargetError) as caught:
        load_target("stall:ap", configuration)
    assert "did you mean 'app'?" in caught.value.remedy


CLOSED = """
@app.post("/items")
def add(item: Item):
    raise HTTPException(401, "who are you?")
"""
CHANCE = """
@app.post("/items")
def add(item: Item):
    if int(__import__("time").time() / 86400) % 2 == 0:
        raise HTTPException(500, "no luck")
"""
SOCKET = """
@app.post("/items")
def add(item: Item): pass
@app.websocket("/news")
async def news(socket): pass
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("source", "said"),
    [
        (CLOSED, "no request that changes something succeeds: POST /items got 401"),
        (CHANCE, "so they are not checked: POST /items 200 or 500"),
        (SOCKET, "WebSockets are not tried: /news"),
    ],
)
def test_what_a_hunt_cannot_judge_is_said_before(source, said, tmp_path, monkeypatch):
    with subject_of(HEAD + source, tmp_path, monkeypatch) as (subject, _):
        try:
            *_, told = subject.target.scope.before(subject.config)
        except TargetError as error:
            told = error.what
    assert said in told


GROWN = """
import demi
def prepare(module, right):
    module.LOCK = module.gate if right else module.Open()
target = demi.application("market_app:app", prepare=prepare, settings={"right": False})
target.check(demi.Serial())
target.fault("crash", "api")
@target.input("c1")
async def look():
    pass
@target.invariant
def starts_with_none(view):
    return None if not view["api"] or len(view["api"].items) < 9 else "nine"
"""
OPEN = """
class Open:
    async def __aenter__(self): pass
    async def __aexit__(self, *why): pass
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("right", "key"), [(False, "wrong state: memory market_app.items"), (True, "")]
)
def test_a_target_grows_around_an_application(right, key, tmp_path, monkeypatch):
    (tmp_path / "market_app.py").write_text(SHOP + OPEN)
    (tmp_path / "grown.py").write_text(GROWN)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", [*sys.path])
    target = load_target("grown.py", read_configuration(tmp_path)).target
    assert target.name == "grown"
    with Subject(target, {**target.defaults, "right": right}) as subject:
        plan = make_plan(target, subject.config, (), "", 3, 0, seed=1)
        found = first_violation(subject, plan, 60)
        labels = [
            {one.label or str(one.kind) for one in generate(plan.profile, (), seed).externals()}
            for seed in range(20)
        ]
    assert (found[1].detail.group if found else "") == key
    assert all("read" in one for one in labels[::2])  # judged by serial runs
    assert not any("read" in one for one in labels[1::2])  # which have no crashes
    assert any("look" in one for one in labels[1::2])


@pytest.mark.parametrize(
    ("make", "said"),
    [
        (lambda: demi.application("shop"), "'shop' names no web application"),
        (lambda: demi.application("json:dumps"), "'json:dumps' names no web application"),
    ],
)
def test_only_an_application_is_made_one(make, said):
    with pytest.raises(TargetError, match=said):
        make()
