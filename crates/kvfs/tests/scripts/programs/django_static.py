"""django-storages collects the static files of Django's admin, and serves them with a query."""

import pathlib
import urllib.request

import boto3
import django
from django.conf import settings
from django.core.files.base import ContentFile
from django.core.files.storage import storages
from django.core.management import call_command

boto3.client("s3").create_bucket(Bucket="site")
boto3.client("s3").delete_public_access_block(Bucket="site")
public = {"bucket_name": "site", "default_acl": "public-read"}
settings.configure(
    INSTALLED_APPS=[
        "django.contrib.admin",
        "django.contrib.auth",
        "django.contrib.contenttypes",
        "django.contrib.staticfiles",
    ],
    STATIC_URL="/static/",
    STORAGES={
        "default": {"BACKEND": "storages.backends.s3.S3Storage", "OPTIONS": {"bucket_name": "site"}},
        "staticfiles": {"BACKEND": "storages.backends.s3.S3StaticStorage", "OPTIONS": public},
    },
)
django.setup()
call_command("collectstatic", interactive=False)

name = "admin/css/base.css"
with urllib.request.urlopen(storages["staticfiles"].url(name) + "?v=3") as found:
    assert found.read() == (pathlib.Path(django.__file__).parent / "contrib/admin/static" / name).read_bytes()
    assert found.headers["content-type"] == "text/css"

media = storages["default"]
for content in (b"", b"private"):
    saved = media.save("uploads/a b.txt", ContentFile(content))
    assert urllib.request.urlopen(media.url(saved)).read() == content
