"""A lending library with a lazily created row, a lost update, and a last copy that two readers can get."""

from django.db import transaction
from django.db.models import F
from django.http import JsonResponse
from django.urls import path
from rest_framework.decorators import api_view
from rest_framework.response import Response

from library.models import Book, Loan, Site


def site_settings(get_response):
    def middleware(request):
        if not Site.objects.exists():
            Site.objects.create()
        return get_response(request)

    return middleware


@api_view(["POST"])
def borrow(request, code):
    book = Book.objects.get(code=code)
    if Loan.objects.filter(book=book, reader=request.user).exists():
        return Response(status=409)
    if book.copies < 1:
        return Response(status=410)
    Book.objects.filter(pk=book.pk).update(copies=F("copies") - 1)
    Loan.objects.create(book=book, reader=request.user)
    return Response(status=201)


def rename(request, code):
    book = Book.objects.get(code=code)
    book.title = request.POST["title"]
    book.save()
    return JsonResponse({})


def shelve(request, code):
    Book.objects.filter(code=code).update(shelf=request.POST["shelf"])
    return JsonResponse({})


@transaction.atomic
def restock(request, code):
    book = Book.objects.select_for_update().get(code=code)
    book.copies += 1
    book.save(update_fields=["copies"])
    return JsonResponse({})


def upload(request, code):
    book = Book.objects.get(code=code)
    name = book.cover.storage.save("cover.txt", request.FILES["cover"])
    Book.objects.filter(code=code).update(cover=name[:5])
    return JsonResponse({})


urlpatterns = [
    path(f"books/<code>/{view.__name__ if view is not borrow else 'borrow'}", view)
    for view in (borrow, rename, shelve, restock, upload)
]
