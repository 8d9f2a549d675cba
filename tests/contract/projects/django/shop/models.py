from django.db import models


class Product(models.Model):
    title = models.TextField()
    views = models.IntegerField(default=0)
    sold = models.IntegerField(default=0)

    def save(self, **options):
        self.title = self.title.strip()
        super().save(**options)
