"""Django and Celery with one defect in each view and task. With FIXED=1 they have none."""

import os
from contextlib import nullcontext
from functools import partial

from celery import Celery
from django.db import models, transaction
from django.http import JsonResponse
from django.urls import path

FIXED = bool(os.environ.get("FIXED"))
celery = Celery(broker=os.environ.get("BROKER", "memory://"))
celery.conf.task_always_eager = True


def model(name, **fields):
    meta = type("Meta", (), {"app_label": "shop"})
    return type(name, (models.Model,), {"__module__": __name__, "Meta": meta, **fields})


Booking = model("Booking", confirmed=models.BooleanField(default=False))
Coupon = model("Coupon", used=models.IntegerField(), is_back=models.BooleanField(default=False))
Parcel = model("Parcel", state=models.TextField(default="new"))
Unsent = model("Todo", parcel=models.IntegerField())
Claim = model("Claim", user=models.IntegerField(unique=True))
MODELS = [Booking, Coupon, Parcel, Unsent, Claim]


@celery.task
def confirm(key):
    booking = Booking.objects.get(id=key)
    booking.confirmed = True
    booking.save()


def book(request):
    with transaction.atomic():
        key = Booking.objects.create().id
        if FIXED:
            transaction.on_commit(partial(confirm.delay, key))
        else:
            confirm.delay(key)
    return JsonResponse({}, status=201)


@celery.task(acks_late=not os.environ.get("EARLY_ACK"))
def release(key):
    coupons = Coupon.objects.filter(
        id=getattr(key, "id", key), **({"is_back": False} if FIXED else {})
    )
    coupons.update(used=models.F("used") - 1, is_back=True)


@celery.task
def print_label(key):
    pass


def ship(request, key):
    with transaction.atomic():
        if not Parcel.objects.filter(id=key, state="new").update(state="shipped"):
            return JsonResponse({}, status=409)
        if FIXED:
            Unsent.objects.create(parcel=key)
    print_label.delay(key)
    Unsent.objects.filter(parcel=key).delete()
    return JsonResponse({})


@celery.task
def catch_up():
    for entry in Unsent.objects.all():
        print_label.delay(entry.parcel)
        entry.delete()


def claim(request):
    with transaction.atomic() if FIXED else nullcontext():
        if not Claim.objects.get_or_create(user=request.user.id)[1]:
            return JsonResponse({}, status=409)
        coupon = Coupon.objects.get()
        coupon.used += 1
        coupon.save()
    return JsonResponse({})


urlpatterns = [path("book", book), path("ship/<int:key>", ship), path("claim", claim)]
