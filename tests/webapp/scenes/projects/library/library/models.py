from django.db import models


class Site(models.Model):
    name = models.TextField(default="library")


class Book(models.Model):
    code = models.CharField(max_length=40)
    title = models.TextField(default="")
    shelf = models.TextField(default="")
    copies = models.IntegerField(default=1)
    cover = models.FileField(blank=True)


class Loan(models.Model):
    book = models.ForeignKey(Book, models.CASCADE)
    reader = models.ForeignKey("auth.User", models.CASCADE)
