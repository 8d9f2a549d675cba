"""A Django view that reads a counter from a replica and writes it to the primary."""

import os

import django
import pytest
from django.conf import settings
from django.db import connections
from django.http import HttpResponse
from django.urls import path

PRIMARY = {"ENGINE": "django.db.backends.postgresql", "NAME": "shop", "USER": "app"}
PRIMARY["HOST"] = os.environ["POSTGRES_FOLDER"]
settings.configure(
    ROOT_URLCONF=__name__,
    DATABASES={
        "default": PRIMARY,
        "replica": PRIMARY | {"NAME": "standby", "TEST": {"MIRROR": "default"}},
    },
)
django.setup()


def visit(request):
    with connections["replica"].cursor() as cursor:
        cursor.execute("select visits from page")
        (visits,) = cursor.fetchone()
    with connections["default"].cursor() as cursor:
        cursor.execute("update page set visits = %s", [visits + 1])
    return HttpResponse()


urlpatterns = [path("visit", visit)]


@pytest.mark.django_db(databases=["default", "replica"], transaction=True)
def test_mirror(client):
    connections["default"].cursor().execute("create table page as select 0 as visits")
    assert client.post("/visit").status_code == 200


@pytest.mark.django_db(databases=["default", "replica"])
def test_replaced_connection(client):
    connections["default"].cursor().execute("create table page as select 0 as visits")
    replica, connections["replica"] = connections["replica"], connections["default"]
    try:
        assert client.post("/visit").status_code == 200
    finally:
        connections["replica"] = replica
