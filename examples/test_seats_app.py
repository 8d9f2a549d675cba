"""An ordinary test of the seat service. It does not depend on demi.

pytest --demi-races examples/test_seats_app.py
"""

from fastapi.testclient import TestClient
from seats_app import app


def test_a_seat_is_sold_once(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    client = TestClient(app)
    seat = client.post("/seats").json()["id"]
    assert client.post(f"/seats/{seat}/book?name=ann").status_code == 200
    assert client.post(f"/seats/{seat}/book?name=bob").status_code == 410
