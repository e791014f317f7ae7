"""The library of MinIO for Python."""
import os
import urllib.request

from minio import Minio
from minio.commonconfig import CopySource
from minio.deleteobjects import DeleteObject

files, bucket, listed = (os.environ[name] for name in ("FILES", "BUCKET", "LISTED"))
client = Minio(
    os.environ["AWS_ENDPOINT_URL"].removeprefix("http://"),
    access_key=os.environ["AWS_ACCESS_KEY_ID"],
    secret_key=os.environ["AWS_SECRET_ACCESS_KEY"],
    secure=False,
)
client.make_bucket(bucket_name=bucket)
for name in ("small", "big"):
    client.fput_object(bucket_name=bucket, object_name=name, file_path=f"{files}/{name}")
    client.fget_object(bucket_name=bucket, object_name=name, file_path=name)
    assert open(name, "rb").read() == open(f"{files}/{name}", "rb").read(), name

big = open("big", "rb").read()
part = client.get_object(bucket_name=bucket, object_name="big", offset=1000000, length=1000)
assert part.read() == big[1000000:1001000]
keys = [entry.object_name for entry in client.list_objects(bucket_name=listed, recursive=True)]
assert len(keys) == int(os.environ["KEYS"]) and keys == sorted(keys)

source = CopySource(bucket_name=bucket, object_name="big")
client.copy_object(bucket_name=bucket, object_name="copy", source=source)
assert client.get_object(bucket_name=bucket, object_name="copy").read() == big
url = client.presigned_get_object(bucket_name=bucket, object_name="small")
assert urllib.request.urlopen(url).read() == open("small", "rb").read()
named = [DeleteObject(key) for key in ("small", "big", "copy")]
assert not list(client.remove_objects(bucket_name=bucket, delete_object_list=named))
client.remove_bucket(bucket_name=bucket)
