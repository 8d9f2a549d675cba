"""One request for each case of `cases.json`, in a database of its own, and in a rolled-back transaction.

The request reads a number, and then runs statements in which `:n` is that number.
"""

import json
import os
from pathlib import Path

import pytest
import sqlalchemy as sa
from flask import Flask
from sqlalchemy.orm import sessionmaker

CASES = json.loads(Path("cases.json").read_text())


@pytest.mark.parametrize("name", CASES)
def test_take(name):
    case = CASES[name]
    engine = sa.create_engine(os.environ["SERVER_URL"].replace("DATABASE", name))
    app = Flask(name)

    def take():
        try:
            with sessions.begin() as session:
                for statement in case["before"]:
                    session.execute(sa.text(statement))
                number = session.scalar(sa.text(case["read"]))
                if number is None:
                    return {}, 409
                for statement in case["write"]:
                    session.execute(sa.text(statement), {"n": number})
        except sa.exc.DBAPIError as error:
            print(error)
            return {}, 409
        return {}

    app.post(f"/{name}")(take)
    with engine.connect() as connection:
        transaction = connection.begin()
        sessions = sessionmaker(connection, join_transaction_mode="create_savepoint")
        response = app.test_client().post(f"/{name}")
        assert (response.status_code, response.json) == (200, {})
        transaction.rollback()
    engine.dispose()
