"""Generated handlers under one global lock never give a finding; with a planted lost update they always do."""

from __future__ import annotations

from random import Random

import pytest

from .conftest import findings

HEAD = '''
import datetime, hashlib, json, random, secrets, threading, time, urllib.request, uuid
from database import db
from fastapi import FastAPI, HTTPException
app, gate, events, totals = FastAPI(), threading.Lock(), [], {}
with db() as c:
    c.executescript("""
        CREATE TABLE IF NOT EXISTS counter(id INTEGER PRIMARY KEY, n, stock, touched);
        CREATE TABLE IF NOT EXISTS orders(id INTEGER PRIMARY KEY, name, data, created);
        CREATE TABLE IF NOT EXISTS lines(id INTEGER PRIMARY KEY, parent REFERENCES orders, note);
        INSERT OR IGNORE INTO counter VALUES (1, 0, 3, NULL)""")
def put(name):  # A POST would be charged twice after a lost response, which is no race.
    return urllib.request.Request("https://pay.example/charges", name.encode(), method="PUT")
@app.get("/orders")
def orders():
    with gate, db() as c:
        return [dict(row) for row in c.execute("SELECT * FROM orders ORDER BY data")]
'''
STEPS = [
    'out["id"] = c.execute("INSERT INTO orders(name, created) VALUES (?, CURRENT_TIMESTAMP)", (name,)).lastrowid',
    'c.execute("INSERT INTO orders(data) VALUES (?)", (json.dumps({"key": str(uuid.uuid4()), "at": time.time()}),))',
    'c.execute("INSERT INTO lines(parent, note) SELECT max(id), ? FROM orders", (f"Code {secrets.token_urlsafe(5)} for {name}",))',
    'c.execute("UPDATE counter SET touched = ?", (datetime.datetime.now().isoformat(),))',
    'c.execute("UPDATE counter SET stock = stock + ?", (random.randint(1, 3),))',
    'c.execute("DELETE FROM lines WHERE id = (SELECT min(id) FROM lines)")',
    'out["count"] = c.execute("SELECT count(*) FROM orders").fetchone()[0]',
    'out["etag"] = hashlib.sha1(f"{name}{time.time()}".encode()).hexdigest()',
    'out["charge"] = json.load(urllib.request.urlopen(put(name)))["id"]',
    'events.append({"name": name, "at": time.monotonic(), "id": uuid.uuid4()})',
    "totals[name] = totals.get(name, 0) + 0.1",
    'with open("journal.txt", "a") as file: file.write(f"{name} {time.time()}\\n")',
    "time.sleep(0.3)",
    'if c.execute("SELECT count(*) FROM orders").fetchone()[0] > 6: raise HTTPException(409)',
]
READ = 'n = c.execute("SELECT n FROM counter").fetchone()[0]'
WRITE = 'c.execute("UPDATE counter SET n = ?", (n + 1,))'


def application(seed, planted):
    """Return two handlers of random steps. The first adds to a counter, by a read and a write."""
    random, source = Random(seed), HEAD
    for number in range(2):
        steps = random.sample(STEPS, 4)
        cut = random.randrange(len(steps))
        blocks = [[*steps[:cut], READ], [WRITE, *steps[cut:]]] if number == 0 else [steps]
        if not planted:
            blocks = [[step for block in blocks for step in block]]
        source += f'@app.post("/action{number}")\ndef action{number}(name: str):\n    out = {{}}\n'
        for block in blocks:
            # Without a transaction, a crash could leave a handler half done, which is no race.
            source += '    with gate, db("BEGIN") as c:\n'
            source += "".join(f"        {step}\n" for step in block)
        source += "    return out\n"
    return source


SEEDS = range(4)
pytestmark = pytest.mark.slow


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.soak_after(1)
def test_handlers_under_one_lock_give_no_finding(project, seed):
    project.use_source(application(seed, planted=False))
    done = project.fuzz("-n", 40, "--strict")
    assert (done.code, findings(done)) == (0, []), done.text


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.soak_after(1)
def test_a_planted_lost_update_is_always_found(project, seed):
    project.use_source(application(seed, planted=True))
    done = project.fuzz("-n", 200)
    assert done.code == 1, done.text
    if "POST /action1" in findings(done)[0]["advice"]:  # It can race with the two halves as well.
        done = project.fuzz("-n", 200, "--each")
    assert any("table counter.n" in finding["advice"] for finding in findings(done))
