import json
import os

SECRET_KEY = "only for tests"
ROOT_URLCONF = "library.views"
INSTALLED_APPS = ["django.contrib.auth", "django.contrib.contenttypes", "library"]
MIGRATION_MODULES = {"auth": None, "contenttypes": None}
MIDDLEWARE = ["library.views.site_settings"]
DEFAULT_AUTO_FIELD = "django.db.models.AutoField"
MEDIA_ROOT = "media"
SQLITE = {"ENGINE": "django.db.backends.sqlite3", "NAME": "library.db"}
DATABASES = {"default": json.loads(os.environ.get("LIBRARY_DB", "null")) or SQLITE}
