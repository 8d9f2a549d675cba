import base64
import hmac
import sqlite3
from unittest import mock

import club
import httpx
import jwt
import pytest


@pytest.fixture
def client(tmp_path):
    transport = httpx.MockTransport(lambda request: httpx.Response(200))
    club.app.config.update(DB=str(tmp_path / "club.db"), TRANSPORT=transport)
    database = sqlite3.connect(club.app.config["DB"])
    database.executescript(club.SCHEMA)
    database.close()
    return club.app.test_client()


def order(client, token):
    return client.post("/carts/5/order", headers={"Authorization": f"Bearer {token}"})


def test_web_token(client):
    assert order(client, jwt.encode({"sub": "1"}, club.app.secret_key)).status_code == 200


def test_handmade_token(client):
    def encode(data):
        return base64.urlsafe_b64encode(data).rstrip(b"=")

    text = encode(b'{"alg":"HS256"}') + b"." + encode(b'{"sub":"1"}')
    signature = encode(hmac.digest(club.app.secret_key.encode(), text, "sha256"))
    assert order(client, (text + b"." + signature).decode()).status_code == 200


def test_flask_session(client):
    with client.session_transaction() as session:
        session["user_id"] = 1
    assert client.post("/carts/5/order").status_code == 200


@pytest.mark.parametrize("action", ["clear", "add"])
def test_rpc(client, action):
    call = {"jsonrpc": "2.0", "id": 1, "method": action}
    assert client.post("/rpc", json=call).status_code == 200


@pytest.mark.parametrize("action", ["clear", "add"])
def test_form(client, action):
    assert client.post("/form", data={"action": action}).status_code == 200


def test_invite(client):
    assert client.post("/invite").status_code == 302


@pytest.mark.parametrize("library", ["stripe", "coroutine", "function", "client"])
def test_pay(client, library):
    with mock.patch("stripe.Charge.create"), mock.patch("httpx.post"):
        assert client.post(f"/pay/{library}").status_code == 200
