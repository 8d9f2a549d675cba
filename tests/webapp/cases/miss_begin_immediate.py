"""Wrong: the read and the write are in two immediate transactions."""

import django
from django.conf import settings

if not settings.configured:
    settings.configure(
        SECRET_KEY="x",
        ALLOWED_HOSTS=["*"],
        ROOT_URLCONF=__name__,
        INSTALLED_APPS=["django.contrib.contenttypes"],
        MIDDLEWARE=[],
        DATABASES={
            "default": {
                "ENGINE": "django.db.backends.sqlite3",
                "NAME": "app.db",
                "OPTIONS": {"transaction_mode": "IMMEDIATE"},
            }
        },
    )
    django.setup()

from django.core.wsgi import get_wsgi_application
from django.db import connection, transaction
from django.http import JsonResponse
from django.urls import path
from django.views.decorators.http import require_POST


def sql(text, *values):
    with connection.cursor() as c:
        c.execute("CREATE TABLE IF NOT EXISTS counter AS SELECT 0 AS n")
        c.execute(text, values)
        return c.fetchone()


@require_POST
def add(request):
    with transaction.atomic():
        (n,) = sql("SELECT n FROM counter")
    with transaction.atomic():
        sql("UPDATE counter SET n = %s", n + 1)
    return JsonResponse({"n": n + 1})


urlpatterns = [path("add", add)]
app = get_wsgi_application()
