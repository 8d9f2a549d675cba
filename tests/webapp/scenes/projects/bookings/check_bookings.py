from unittest import mock

import bookings
import pytest
from bookings import Coupon, Parcel, release

pytestmark = pytest.mark.django_db


def test_book_eagerly(client):
    assert client.post("/book").status_code == 201


@pytest.mark.parametrize("name", ["confirm", "confirm.delay"], ids=["task", "method"])
def test_book_with_a_mock(client, name):
    with mock.patch(f"bookings.{name}"):
        assert client.post("/book").status_code == 201


def test_book_with_a_function(client, monkeypatch):
    monkeypatch.setattr(bookings.confirm, "delay", lambda key: None)
    assert client.post("/book").status_code == 201


def test_release():
    release(Coupon.objects.create(used=5).id)
    assert Coupon.objects.get().used == 4


def test_object_as_argument():
    release(Coupon.objects.create(used=5))
    assert Coupon.objects.get().used == 4


def test_ship(client):
    assert client.post(f"/ship/{Parcel.objects.create().id}").status_code == 200


def test_claim(client, django_user_model):
    Coupon.objects.create(used=0)
    client.force_login(django_user_model.objects.create(username="ann"))
    assert client.post("/claim").status_code == 200
