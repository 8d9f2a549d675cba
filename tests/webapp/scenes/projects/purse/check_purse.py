import os
import signal
import sqlite3
import time

import pytest
from purse import app


@pytest.fixture
def client(tmp_path):
    app.config["FILE"] = tmp_path / "wallet.db"
    sqlite3.connect(app.config["FILE"]).executescript("CREATE TABLE wallet AS SELECT 50 AS coins")
    return app.test_client()


@pytest.fixture(scope="session")
def failing_teardown():
    yield
    raise RuntimeError("the teardown fails")


def test_spend(client):
    assert client.post("/spend").status_code == 200


def test_the_end(failing_teardown):
    if os.environ["PURSE_ENDING"] == "crash":
        os._exit(1)
    os.killpg(0, signal.SIGINT)  # The session has a process group of its own.
    time.sleep(60)
