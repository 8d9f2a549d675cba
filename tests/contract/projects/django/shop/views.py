from django.db.models import F
from django.http import JsonResponse
from django.urls import path

from shop.models import Product


def show(request, key):
    product = Product.objects.get(pk=key)
    product.views += 1
    product.save(update_fields=["views"])
    return JsonResponse({})


def sell(request, key):
    Product.objects.filter(pk=key).update(sold=F("sold") + 1)
    return JsonResponse({})


urlpatterns = [path("look/<int:key>", show), path("sell/<int:key>", sell)]
