import sqlite3
from unittest import mock

import market
import pytest
import requests

ANN = {"X-User": "ann"}


@pytest.fixture
def client(tmp_path):
    market.app.config["DB"] = str(tmp_path / "market.db")
    database = sqlite3.connect(market.app.config["DB"])
    database.executescript(market.SCHEMA)
    database.close()
    return market.app.test_client()


@pytest.mark.parametrize("field", market.PROCEDURES)
def test_graphql(client, field):
    query = f"mutation {{ {field} {{ errors {{ code }} }} }}"
    assert client.post("/graphql", json={"query": query}).json["data"][field] == {"errors": []}


def test_malformed(client):
    assert client.post("/graphql", json={"query": "mutation { noteAdd {"}).status_code == 200


@pytest.mark.parametrize("field", ["colour", "size"])
def test_merge(client, field):
    assert client.patch("/item/1/meta", json={field: "some"}).status_code == 200


def test_reader(client):
    assert client.get("/entries").json == ["one", "two"]
    assert client.delete("/entries/2").status_code == 204


def test_two_customers(client):
    basket = client.post("/basket", headers=ANN).json["id"]
    assert client.post(f"/basket/{basket}/checkout", headers=ANN).status_code == 200


def test_only_basket(client):
    user = {"X-User": "unknown"}
    basket = client.post("/basket?only=1", headers=user).json["id"]
    assert client.post(f"/basket/{basket}/checkout", headers=user).status_code == 200


def test_prepared_basket(client):
    assert client.post("/basket/7/checkout").status_code == 200


def test_second_user(client):
    token = {"Authorization": "Bearer 0123456789abcdef0123"}
    assert client.post("/prize", headers=token).status_code == 200


def test_pay_with_a_mocked_function(client):
    with mock.patch("requests.post") as post:
        assert client.post("/bills/1/pay").status_code == 200
    assert post.call_count == 1


def test_pay_with_a_mocked_adapter(client, monkeypatch):
    response = requests.Response()
    response.status_code = 200
    monkeypatch.setattr(requests.adapters.HTTPAdapter, "send", lambda *_, **__: response)
    assert client.post("/bills/1/pay").status_code == 200


def test_transfer(client):
    assert client.post("/transfer").status_code == 200
