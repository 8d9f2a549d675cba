import io
import os
import uuid

from django.contrib.auth.models import User
from django.test import TestCase
from rest_framework.test import APIClient

from library.models import Book, Site


class Base(TestCase):
    def setUp(self):
        self.book = Book.objects.create(code=str(uuid.uuid4()))
        self.url = f"/books/{self.book.code}"


class Lending(Base):
    def test_borrow(self):
        client = APIClient()
        client.force_authenticate(User.objects.create(username="ann"))
        self.assertEqual(client.post(f"{self.url}/borrow").status_code, 201)
        client.force_authenticate(User.objects.create(username="bob"))
        self.assertEqual(client.post(f"{self.url}/borrow").status_code, 410)


class Editing(Base):
    def test_rename(self):
        with self.assertNumQueries(4):
            self.client.post(f"{self.url}/rename", {"title": "Emma"})

    def test_shelve(self):
        self.assertEqual(self.client.post(f"{self.url}/shelve", {"shelf": "A"}).status_code, 200)


class Stock(Base):
    def test_restock(self):
        Site.objects.create()
        self.assertEqual(self.client.post(f"{self.url}/restock").status_code, 200)


class Files(Base):
    def test_upload(self):
        Site.objects.create()
        self.client.post(f"{self.url}/upload", {"cover": io.BytesIO(b"picture")})
        self.assertEqual(len(os.listdir("media")), 1)
