"""The library of MinIO for Python composes multipart objects, and then the result."""

import io
import os
from pathlib import Path

from minio import Minio
from minio.commonconfig import ComposeSource

bucket = os.environ["BUCKET"]
client = Minio(
    os.environ["AWS_ENDPOINT_URL"].removeprefix("http://"),
    access_key=os.environ["AWS_ACCESS_KEY_ID"],
    secret_key=os.environ["AWS_SECRET_ACCESS_KEY"],
    secure=False,
)
client.make_bucket(bucket_name=bucket)
big = Path(os.environ["FILES"], "big").read_bytes()
contents = {"a": big[: 11 << 20], "b": big[-11 << 20 :]}
for name, content in contents.items():
    data = io.BytesIO(content)
    client.put_object(bucket_name=bucket, object_name=name, data=data, length=len(content))

for name, parts in (("ab", ["a", "b"]), ("aba", ["ab", "a"])):
    sources = [ComposeSource(bucket_name=bucket, object_name=part) for part in parts]
    client.compose_object(bucket_name=bucket, object_name=name, sources=sources)
    contents[name] = b"".join(contents[part] for part in parts)
    assert client.get_object(bucket_name=bucket, object_name=name).read() == contents[name], name
