from app import app, engine
from sqlalchemy import text


def test_an_account_adds_a_project():
    with engine.begin() as db:
        db.execute(text("delete from projects"))
        db.execute(text("insert or replace into accounts values (1, 'key-of-the-test')"))
    answer = app.test_client().post("/projects", headers={"X-Api-Key": "key-of-the-test"})
    assert answer.status_code == 201
